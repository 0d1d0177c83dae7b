# Before a node starts: once others know its key, another owner could claim it.
- name: Endorse the nodes
  axolotl_owner: {step: endorse, new: "{{ axolotl_keys.present | list | difference(axolotl_record.node_keys | default({}) | list) }}"}
  register: axolotl_endorsed
  # The registry may be failing over.
  until: axolotl_endorsed is succeeded
  retries: 5
  delay: 3
  when: inventory_hostname == axolotl_submitter | default(axolotl_genesis_holders[0]) | default(axolotl_plan.first)

- name: Record the chain and the keys
  ansible.builtin.import_tasks: record.yml
  vars:
    axolotl_news:
      kind: "{{ axolotl_plan.kind }}"
      genesis_hash: "{{ ansible_play_batch | map('extract', hostvars, 'axolotl_endorsed') | reject('skipped') | map(attribute='genesis_hash') | first }}"
      node_keys: "{{ axolotl_keys.present | combine(axolotl_keys.obsolete) }}"
