# Sets axolotl_plan, or stops the run with every reason.
- name: Refuse a dry run
  ansible.builtin.assert:
    that: not ansible_check_mode
    fail_msg: --check cannot predict this playbook. Every run checks the machines before it changes them.
    quiet: true
  run_once: true

- name: Connect
  ansible.builtin.raw: echo "$SSH_CONNECTION"
  vars: {ansible_become: false}
  register: axolotl_connection
  changed_when: false
  ignore_unreachable: true
  any_errors_fatal: false

- name: Require every machine
  ansible.builtin.assert:
    that: axolotl_connection is not unreachable
    fail_msg: >-
      {{ inventory_hostname }} is unreachable, and nothing was changed. Repair or reinstall it. If it is gone for good,
      {{ 'replace it in the inventory' if axolotl_action | default('') == 'restore' else 'retire it with remove.yml' }}.
    quiet: true

- name: Note the time
  ansible.builtin.set_fact:
    axolotl_asked_at: "{{ now().timestamp() }}"

- name: Survey the machines
  axolotl_facts:

- name: Describe each machine
  ansible.builtin.set_fact:
    axolotl_machine: >-
      {{ dict(ansible_facts.axolotl,
              name=inventory_hostname,
              host=ansible_host | default(inventory_hostname),
              address=axolotl_address | default(axolotl_connection.stdout.split()[-2] | default('')),
              asked_at=axolotl_asked_at | float,
              answered_at=now().timestamp()) }}

# With expired certificates, a site that is intact would look lost.
- name: Renew an expired certificate
  when: ansible_facts.axolotl.has_expired and (ansible_facts.axolotl.time - axolotl_asked_at | float) | abs < 60
  block:
    - name: Renew
      ansible.builtin.include_tasks: certificate.yml

    - name: Ask etcd again
      axolotl_facts:

    - name: Update the description
      ansible.builtin.set_fact:
        axolotl_machine: "{{ dict(axolotl_machine, cluster=ansible_facts.axolotl.cluster) }}"

- name: Look for the package and the genesis template
  ansible.builtin.stat: {path: "{{ axolotl_local[item] }}", follow: true, get_mime: false, get_attributes: false}
  loop: [package, genesis]
  register: axolotl_inputs
  delegate_to: localhost
  become: false
  run_once: true

- name: Plan
  ansible.builtin.set_fact:
    axolotl_plan: "{{ ansible_play_hosts | map('extract', hostvars, 'axolotl_machine') | list | axolotl_plan(axolotl_wanted) }}"
  run_once: true

- name: Stop before any change if something is wrong
  ansible.builtin.fail:
    msg: "{{ axolotl_plan.refusals }}"
  when: axolotl_plan.refusals | length > 0
  run_once: true

- name: Order the machines
  ansible.builtin.add_host: {name: "{{ item }}", groups: axolotl_rolling}
  loop: "{{ axolotl_plan.order }}"
  changed_when: false
