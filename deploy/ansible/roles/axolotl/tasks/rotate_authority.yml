# The store refuses a new key while a change of the validators is pending.
- name: Wait until the site is healthy
  ansible.builtin.include_tasks: healthy.yml
  when: not axolotl_is_appointing

- name: Appoint the saved key
  when: not axolotl_state.appointed and inventory_hostname == axolotl_plan.genesis_holders[0]
  block:
    - name: Read the current generation
      axolotl_await: {goal: formed}
      register: axolotl_status

    - name: Sign with the offline keys
      axolotl_offline:
        step: appoint
        chain: "{{ axolotl_chain.offline_keys }}"
        generation: "{{ axolotl_status.answer.authority.generation }}"
        genesis: "{{ ansible_facts.axolotl.genesis }}"

- name: Have nodes and gateways trust its CA beside the old one
  ansible.builtin.import_tasks: files.yml

- name: Put it into force
  ansible.builtin.import_tasks: appoint.yml

- name: Wait until the nodes follow it
  ansible.builtin.import_tasks: healthy.yml

- name: Wait until the archive has it
  axolotl_await: {goal: archived, subject: "{{ axolotl_status.answer.height }}"}
  run_once: true
  when: axolotl_backup_url | length > 0
