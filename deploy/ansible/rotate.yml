# Replaces the site's secrets under load. The old CA and tokens stay valid until a second run, with -e end_old_secrets=true.
# With -e keep_authority_key=true, the authority key stays.
- name: Check the invocation
  ansible.builtin.import_playbook: plays/guard.yml

- name: Change what needs no maintenance
  hosts: axolotl
  gather_facts: false
  become: true
  any_errors_fatal: true
  vars: {axolotl_action: rotate}
  tasks:
    - name: Rotate
      ansible.builtin.import_role: {name: axolotl, tasks_from: rotate}

- name: Change the trusted CAs and the node keys, one machine at a time
  hosts: axolotl_rolling
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  vars: {axolotl_action: rotate}
  tasks:
    - name: Apply changes
      ansible.builtin.import_role: {name: axolotl, tasks_from: apply}

- name: Verify the site
  hosts: axolotl_rolling
  gather_facts: false
  become: true
  any_errors_fatal: true
  vars: {axolotl_action: rotate}
  tasks:
    - name: Finish
      ansible.builtin.import_role: {name: axolotl, tasks_from: rotated}
