# Installs axolotl_package on one machine at a time. With the previous package, it is the rollback.
# If every service but etcd is stopped, it installs the package everywhere and starts nothing. That is the way from a release before 0.7.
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

    - name: Upgrade a stopped site
      when: axolotl_plan.upgrades_at_rest
      block:
        - name: Install the package
          ansible.builtin.include_role: {name: axolotl, tasks_from: "{{ axolotl_part }}"}
          loop: [upload, package]
          loop_control: {loop_var: axolotl_part}
          when: inventory_hostname in axolotl_plan.outdated

        - name: Name the next step
          ansible.builtin.debug:
            msg: The package is installed, and the chain is still stopped. Start it with site.yml.
          when: inventory_hostname == axolotl_plan.first

    - name: Collect the secrets of a site of 0.4
      ansible.builtin.include_role: {name: axolotl, tasks_from: "{{ axolotl_part }}"}
      loop: [install, credentials]
      loop_control: {loop_var: axolotl_part}
      when: axolotl_plan.migrating | length > 0 and not axolotl_plan.upgrades_at_rest

- name: Upgrade one machine at a time
  hosts: axolotl_rolling
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  vars: {axolotl_action: upgrade}
  tasks:
    - name: Leave a stopped site to site.yml
      ansible.builtin.meta: end_play
      when: axolotl_plan.upgrades_at_rest

    - name: Check the other machines
      ansible.builtin.import_role: {name: axolotl, tasks_from: present}

    - name: Upgrade
      ansible.builtin.include_role: {name: axolotl, tasks_from: maintain}
      when: inventory_hostname in axolotl_plan.outdated + axolotl_plan.migrating or ansible_facts.axolotl.in_maintenance

    - name: Finish the migration
      ansible.builtin.include_role: {name: axolotl, tasks_from: migrated}
      when: inventory_hostname in axolotl_plan.migrating
