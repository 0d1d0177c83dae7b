# Sets axolotl_plan.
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
              public_address=axolotl_public_address | default('', true) | string,
              asked_at=axolotl_asked_at | float,
              answered_at=now().timestamp()) }}

- name: Plan
  ansible.builtin.set_fact:
    axolotl_plan: "{{ ansible_play_hosts | map('extract', hostvars, 'axolotl_machine') | list | axolotl_plan(axolotl_wanted) }}"
  run_once: true
