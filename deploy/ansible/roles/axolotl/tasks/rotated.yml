# The stages after the rolling restart, by which every service has read the stage's CAs.
- name: Go on
  ansible.builtin.include_tasks: advance.yml
  when: axolotl_state.stage in ['trust', 'end']

- name: Use the new CA and tokens
  ansible.builtin.include_tasks: "{{ axolotl_part }}"
  loop: [files.yml, advance.yml]
  loop_control: {loop_var: axolotl_part}
  when: axolotl_state.stage == 'use'

- name: Report
  ansible.builtin.import_tasks: report.yml
