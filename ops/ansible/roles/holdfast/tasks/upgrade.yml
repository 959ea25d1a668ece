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

# A program without this command exits with 2. It cannot read the segment files that a program with it has written.
- name: Ask whether the package is a downgrade to 0.6.0
  ansible.builtin.shell: |
    {{ holdfast_command }} node prepare-downgrade --help >/dev/null || exit 0
    dpkg-deb --extract {{ holdfast_folder }}/holdfast.deb {{ holdfast_folder }}/unpacked
    {{ holdfast_folder }}/unpacked/usr/bin/holdfast node prepare-downgrade --help >/dev/null
    [ $? != 2 ] || echo yes
    rm -rf {{ holdfast_folder }}/unpacked
  register: holdfast_downgrade
  changed_when: false

- name: Check that the node can still go back
  ansible.builtin.assert:
    quiet: true
    that: (holdfast_status.stdout | from_json).level == holdfast_previous_level
    fail_msg: The upgrade is finalized, so the release of this package cannot run in the cluster. This node was not drained.
  when: holdfast_downgrade.stdout == 'yes'

# It refuses while the cluster needs the node, so a node that has not come back stops the upgrade.
- name: Drain {{ holdfast_turn }}
  ansible.builtin.command: "{{ holdfast_command }} node drain {{ holdfast_name }}"
  register: holdfast_step
  until: holdfast_step.rc == 0
  retries: 12
  delay: 5

- name: Stop it
  ansible.builtin.command: "{{ holdfast_stop }}"

- name: Convert its mail for 0.6.0
  ansible.builtin.command: "{{ holdfast_command }} node prepare-downgrade"
  when: holdfast_downgrade.stdout == 'yes'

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
