- name: Ask each node for its cluster
  ansible.builtin.command: "{{ holdfast_command }} status --json"
  register: holdfast_status
  until: holdfast_status.rc in [0, 3]
  retries: 30
  delay: 2
  changed_when: false
  failed_when: holdfast_status.rc not in [0, 3]

- name: Note its cluster
  ansible.builtin.set_fact:
    holdfast_asked: "{{ holdfast_command }}"
    holdfast_cluster: "{{ (holdfast_status.stdout | from_json).cluster_id or '' }}"

- name: Find the hosts that have answered, and the members among them
  ansible.builtin.set_fact:
    holdfast_answered: "{{ answered | map(attribute='inventory_hostname') | list }}"
    holdfast_members: "{{ answered | selectattr('holdfast_cluster') | map(attribute='inventory_hostname') | list }}"
  vars:
    answered: "{{ holdfast_hosts | map('extract', hostvars) | selectattr('holdfast_cluster', 'defined') | list }}"

# A host that is left out may be a member. Two clusters with the same names would each have a part of the mail.
- name: Make sure that there is one cluster at most
  ansible.builtin.assert:
    quiet: true
    that:
      - holdfast_members | length > 0 or holdfast_answered == holdfast_hosts
      - holdfast_members | map('extract', hostvars, 'holdfast_cluster') | unique | length <= 1
    fail_msg: A cluster is founded only if every host answers, and the hosts must not be in two clusters.

- name: Found the cluster
  ansible.builtin.command: "{{ holdfast_command }} cluster init"
  when: holdfast_members | length == 0 and inventory_hostname == holdfast_hosts[0]

- name: Join it
  when: holdfast_cluster == '' and (holdfast_members | length > 0 or inventory_hostname != holdfast_hosts[0])
  throttle: 1
  block:
    - name: Get a token from a member
      ansible.builtin.command: "{{ hostvars[member].holdfast_asked }} cluster invite --json"
      delegate_to: "{{ member }}"
      vars:
        member: "{{ (holdfast_members + holdfast_hosts) | first }}"
      register: holdfast_invitation
      no_log: true
    - name: Use the token
      ansible.builtin.command:
        cmd: "{{ holdfast_command }} cluster join -"
        stdin: "{{ (holdfast_invitation.stdout | from_json).token }}"
      no_log: true
