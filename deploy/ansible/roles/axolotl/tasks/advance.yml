- name: Require that no machine has missed the stage
  ansible.builtin.import_tasks: present.yml

- name: Enter the rotation's next stage
  axolotl_directory: {step: advance_rotation}
  run_once: true

- name: Record it
  ansible.builtin.import_tasks: record.yml
