holdfast:
  vars:
    holdfast_postmaster: postmaster@example.org
    # holdfast_portal_url: https://portal.holdfast.example
    # holdfast_acme_directory: https://acme-v02.api.letsencrypt.org/directory
    # holdfast_acme_contacts: ["mailto:ops@holdfast.example"]
    # holdfast_acme_agree: true
  hosts:
    fra1.holdfast.example: {holdfast_region: eu, holdfast_mx_name: mx1.holdfast.example}
    nyc1.holdfast.example: {holdfast_region: us, holdfast_mx_name: mx2.holdfast.example}
    sin1.holdfast.example: {holdfast_region: asia, holdfast_mx_name: mx3.holdfast.example}
