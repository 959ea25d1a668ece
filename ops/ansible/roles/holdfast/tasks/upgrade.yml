- name: Ask for the cluster's feature level
  ansible.builtin.command: "{{ holdfast_command }} status --json"
  register: holdfast_status
  changed_when: false
  failed_when: holdfast_status.rc not in [0, 3]

# Below it, each upgraded node would wait for all the others, and the cluster would stop at the second one.
- name: Check that the last upgrade was finalized
  ansible.builtin.assert:
    quiet: true
    that: (holdfast_status.stdout | from_json).level >= holdfast_previous_level
    fail_msg: >-
      The cluster is at feature level {{ (holdfast_status.stdout | from_json).level }}, and an upgrade node by node needs
      level {{ holdfast_previous_level }}. This node was not drained. Run `holdfast cluster finalize-upgrade`. If the level
      stays lower, follow "From older releases" in the upgrade guide.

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
