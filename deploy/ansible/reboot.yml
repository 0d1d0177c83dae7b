# Reboots one machine at a time. --limit chooses machines.
- name: Check the invocation
  ansible.builtin.import_playbook: plays/guard.yml

- name: Check the machines
  hosts: axolotl
  gather_facts: false
  become: true
  any_errors_fatal: true
  vars: {axolotl_action: reboot}
  tasks:
    - name: Check
      ansible.builtin.import_role: {name: axolotl, tasks_from: check}

- name: Reboot one machine at a time
  hosts: axolotl_rolling
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  vars: {axolotl_action: reboot}
  tasks:
    - name: Check the other machines
      ansible.builtin.import_role: {name: axolotl, tasks_from: present}

    - name: Reboot
      ansible.builtin.import_role: {name: axolotl, tasks_from: maintain}
