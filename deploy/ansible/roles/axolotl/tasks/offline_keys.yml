# Without the keys, a run can only outwait the change delay, and cannot appoint.
- name: Require a majority of the offline keys
  axolotl_offline: {step: check, chain: "{{ axolotl_chain.offline_keys }}"}
  run_once: true
  when:
    - axolotl_has_offline_keys and not axolotl_plan.is_member
    - >-
      axolotl_offline_keys | default([], true) | length > 0 or axolotl_action | default('') == 'rotate'
      or axolotl_timeout | int * 1000 <= axolotl_chain.change_delay_ms
