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

    - name: Collect the secrets of a site of 0.4
      ansible.builtin.include_role: {name: axolotl, tasks_from: "{{ axolotl_part }}"}
      loop: [install, credentials]
      loop_control: {loop_var: axolotl_part}
      when: axolotl_plan.migrating | length > 0

- name: Upgrade one machine at a time
  hosts: axolotl_rolling
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  vars: {axolotl_action: upgrade}
  tasks:
    - name: Check the other machines
      ansible.builtin.import_role: {name: axolotl, tasks_from: present}

    - name: Upgrade
      ansible.builtin.include_role: {name: axolotl, tasks_from: maintain}
      when: inventory_hostname in axolotl_plan.outdated + axolotl_plan.migrating or ansible_facts.axolotl.in_maintenance

    - name: Finish the migration
      ansible.builtin.include_role: {name: axolotl, tasks_from: migrated}
      when: inventory_hostname in axolotl_plan.migrating
