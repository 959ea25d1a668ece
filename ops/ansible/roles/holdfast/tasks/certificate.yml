- name: Ask where the cluster orders its certificate
  ansible.builtin.command: "{{ holdfast_command }} cluster acme show --json"
  register: holdfast_orders
  changed_when: false

# Only after a change: `use` repeats a failed order at once, and authorities limit those.
- name: Name the authority
  ansible.builtin.command: >-
    {{ holdfast_command }} cluster acme use --agree --directory {{ holdfast_acme_directory | quote }}
    {% for contact in holdfast_acme_contacts %} --contact {{ contact | quote }} {% endfor %}
    {% if holdfast_acme_ca_file %} --ca-file {{ holdfast_acme_ca_file | quote }} {% endif %}
  vars:
    orders: "{{ holdfast_orders.stdout | from_json }}"
  when: >-
    orders.directory != holdfast_acme_directory or orders.contacts != holdfast_acme_contacts
    or orders.own_authorities != (holdfast_acme_ca_file is truthy)

# If this fails, `why` in the output has the authority's reason.
- name: Wait for a certificate of this authority
  ansible.builtin.command: "{{ holdfast_command }} cluster acme show --json"
  register: holdfast_orders
  until: >-
    holdfast_orders.rc == 0
    and ((holdfast_orders.stdout | from_json).certificate or {}).get('directory') == holdfast_acme_directory
  retries: 60
  delay: 3
  changed_when: false
