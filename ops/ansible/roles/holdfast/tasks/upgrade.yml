# It refuses while the cluster needs the node, so a node that has not come back stops the upgrade.
- name: Drain {{ holdfast_turn }}
  ansible.builtin.command: "{{ holdfast_command }} node drain {{ holdfast_name }}"
  register: holdfast_step
  until: holdfast_step.rc == 0
  retries: 12
  delay: 5

- name: Stop it
  ansible.builtin.command: "{{ holdfast_stop }}"

- name: Install the package
  ansible.builtin.command: "{{ holdfast_install }}"

- name: Start it
  ansible.builtin.command: "{{ holdfast_start }}"

- name: Put it back to work
  ansible.builtin.command: "{{ holdfast_command }} node undrain {{ holdfast_name }}"
  register: holdfast_step
  until: holdfast_step.rc == 0
  retries: 60
  delay: 2

- name: Note what it runs with
  ansible.builtin.copy: {content: "{{ holdfast_wanted }}", dest: "{{ holdfast_folder }}/running", mode: "644"}
