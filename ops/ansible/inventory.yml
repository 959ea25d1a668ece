holdfast:
  vars:
    holdfast_postmaster: postmaster@example.org
  hosts:
    fra1.holdfast.example: {holdfast_region: eu, holdfast_mx_name: mx1.holdfast.example}
    nyc1.holdfast.example: {holdfast_region: us, holdfast_mx_name: mx2.holdfast.example}
    sin1.holdfast.example: {holdfast_region: asia, holdfast_mx_name: mx3.holdfast.example}
