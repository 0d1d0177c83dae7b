# The stages after the rolling restart, by which every service has read the stage's CAs.
- name: Go on
  ansible.builtin.include_tasks: advance.yml
  when: axolotl_state.stage in ['trust', 'end']

- name: Use the new CA and tokens
  when: axolotl_state.stage == 'use'
  block:
    - name: Write them
      ansible.builtin.import_tasks: files.yml

    - name: Wait for the second run
      ansible.builtin.include_tasks: advance.yml

- name: Report
  ansible.builtin.import_tasks: report.yml
