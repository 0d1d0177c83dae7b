# A revoked validator keeps its seat until a spare is ready, so this cannot cost the quorum.
- name: Revoke the keys of wiped disks, old keys and a retiring machine
  axolotl_owner: {step: revoke, keys: "{{ axolotl_keys.obsolete | list }}"}
  register: axolotl_result
  until: axolotl_result is succeeded
  retries: 5
  delay: 3
  run_once: true

- name: Forget them
  ansible.builtin.import_tasks: record.yml
  vars:
    axolotl_news: {node_keys: "{{ axolotl_keys.present }}"}
