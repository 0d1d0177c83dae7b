- name: Clear the retired machine, if it answers
  delegate_to: "{{ axolotl_retiring }}"
  block:
    - name: Connect to the retired machine
      ansible.builtin.command: cat /etc/axolotl/site/site-ca.pem
      register: axolotl_retired
      ignore_unreachable: true
      any_errors_fatal: false
      changed_when: false
      failed_when: false

    - name: Move a member's seat away
      ansible.builtin.include_tasks: drain.yml
      vars: {axolotl_leaving: "{{ axolotl_retiring }}"}
      when: axolotl_plan.is_member and axolotl_retired.stdout | default('') | axolotl_shares_ca(axolotl_state.site_ca)

    # Its address may have gone to another machine.
    - name: Stop its services, and delete its secrets
      ansible.builtin.script: clear.sh retire
      register: axolotl_cleared
      when: axolotl_retired.stdout | default('') | axolotl_shares_ca(axolotl_state.site_ca)
      changed_when: true
