# A revoked validator keeps its seat until a spare is ready, so this cannot cost the quorum.
- name: Revoke the keys of wiped disks, old keys and a retiring machine
  axolotl_owner: {step: revoke, keys: "{{ axolotl_keys.obsolete | list }}"}
  register: axolotl_result
  until: axolotl_result is succeeded
  retries: 5
  delay: 3
  run_once: true

# A new registry may not know them, and would accept their old endorsements.
- name: Keep only their revocations
  ansible.builtin.import_tasks: record.yml
  vars:
    axolotl_news:
      node_keys: "{{ axolotl_keys.present }}"
      revocations: "{{ axolotl_result.revocations }}"
