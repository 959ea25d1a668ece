# ansible-playbook -i inventory.yml site.yml -e holdfast_package=holdfast_0.7.0-1_amd64.deb
- name: Holdfast
  hosts: holdfast
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles: [holdfast]
