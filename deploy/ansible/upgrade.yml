# Installs axolotl_package on one machine at a time. With the previous package, it is the rollback.
- name: Check the invocation
  ansible.builtin.import_playbook: plays/guard.yml

- name: Check the machines
  hosts: axolotl
  gather_facts: false
  become: true
  any_errors_fatal: true
  vars: {axolotl_action: upgrade}
  tasks:
    - name: Check
      ansible.builtin.import_role: {name: axolotl, tasks_from: check}

- name: Upgrade one machine at a time
  hosts: axolotl_rolling
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Upgrade
      ansible.builtin.include_role: {name: axolotl, tasks_from: maintain}
      vars: {axolotl_action: upgrade}
      when: inventory_hostname in axolotl_plan.outdated or ansible_facts.axolotl.in_maintenance
