- name: Check the variables before anything changes
  ansible.builtin.assert:
    quiet: true
    that:
      - not holdfast_portal_url or holdfast_portal_url is match('https://[^/ ]+/?$')
      - not holdfast_acme_directory or holdfast_acme_agree | bool
    fail_msg: >-
      holdfast_portal_url must be https://NAME. holdfast_acme_directory needs holdfast_acme_agree,
      which accepts the authority's terms of service.

- name: Make the folders
  ansible.builtin.file: {path: "{{ item }}", state: directory}
  loop: ["{{ holdfast_folder }}", "{{ holdfast_config | dirname }}"]

- name: Copy the package
  ansible.builtin.copy: {src: "{{ holdfast_package }}", dest: "{{ holdfast_folder }}/holdfast.deb", mode: "644"}
  register: holdfast_copied

- name: Write the node's file
  ansible.builtin.template: {src: "{{ holdfast_template }}", dest: "{{ holdfast_config }}", mode: "644"}
  register: holdfast_written

# The file `running` is written last, so a run that was cut off goes on.
- name: Read what the node was started with
  ansible.builtin.command: cat {{ holdfast_folder }}/running
  register: holdfast_running
  changed_when: false
  failed_when: false

- name: Note what it should run with
  ansible.builtin.set_fact:
    holdfast_wanted: "{{ [holdfast_copied.checksum, holdfast_written.checksum, holdfast_sockets] | join(' ') | trim }}"

- name: Ask whether a node runs here that this role has not started
  ansible.builtin.command: "{{ holdfast_command }} status --json"
  register: holdfast_found
  changed_when: false
  failed_when: false

- name: Install a new node
  when: holdfast_running.rc != 0 and holdfast_found.rc not in [0, 3]
  block:
    - name: Install the package
      ansible.builtin.command: "{{ holdfast_install }}"
    - name: Start the node
      ansible.builtin.command: "{{ holdfast_start }}"
    - name: Note what it runs with
      ansible.builtin.copy: {content: "{{ holdfast_wanted }}", dest: "{{ holdfast_folder }}/running", mode: "644"}
    - name: Spare it the upgrade
      ansible.builtin.set_fact: {holdfast_is_new: true}

- name: Form the cluster
  ansible.builtin.import_tasks: form.yml

- name: Upgrade one node after the other
  ansible.builtin.include_tasks: upgrade.yml
  loop: "{{ holdfast_hosts }}"
  loop_control: {loop_var: holdfast_turn}
  when: holdfast_turn == inventory_hostname and holdfast_is_new is undefined and holdfast_running.stdout != holdfast_wanted

- name: Finalize the upgrade
  ansible.builtin.command: "{{ holdfast_command }} cluster finalize-upgrade --json"
  run_once: true
  register: holdfast_level
  changed_when: (holdfast_level.stdout | from_json).before != (holdfast_level.stdout | from_json).level
  when: holdfast_finalize | bool

# It comes last, because the authority connects to port 80 of every node.
- name: Order the certificate
  ansible.builtin.import_tasks: certificate.yml
  run_once: true
  when: holdfast_acme_directory is truthy
