# Rebuilds a site whose etcd has lost its quorum for good, from its backup and any surviving disks.
# It prints the plan, and goes on only with -e old_site_is_off=true -e accept_data_loss=true.
# On a chain with owners it rebuilds only the registry, which loses no block and needs only the first of these.
- name: Check the invocation
  ansible.builtin.import_playbook: plays/guard.yml

- name: Restore the chain
  hosts: axolotl
  gather_facts: false
  become: true
  any_errors_fatal: true
  vars: {axolotl_action: restore}
  tasks:
    - name: Check
      ansible.builtin.import_role: {name: axolotl, tasks_from: check}

    - name: Restore, unless an interrupted run has done so
      ansible.builtin.include_role: {name: axolotl, tasks_from: restore}
      when: not axolotl_plan.restored and axolotl_owner | length == 0

    - name: Rebuild the registry of a chain with owners
      ansible.builtin.include_role: {name: axolotl, tasks_from: restore_registry}
      when: axolotl_owner | length > 0 and not axolotl_plan.is_staged_on_record

- name: Deploy the restored chain
  ansible.builtin.import_playbook: site.yml

- name: Bring back the old blocks
  hosts: axolotl
  gather_facts: false
  become: true
  tasks:
    - name: Wait
      ansible.builtin.import_role: {name: axolotl, tasks_from: old_blocks}
      when: axolotl_owner | length == 0
