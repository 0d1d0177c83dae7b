# Retires the machine named by -e machine=NAME, dead or alive. The others in the inventory take over its duties.
- name: Check the invocation
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Require a machine
      ansible.builtin.assert:
        that: machine is defined and machine in groups.axolotl | default([])
        fail_msg: Name a machine of the inventory with -e machine=NAME. Delete its line only after this playbook has finished.
        quiet: true

- name: Deploy without that machine
  ansible.builtin.import_playbook: site.yml
  vars:
    axolotl_retiring: "{{ machine | default('none') }}"
