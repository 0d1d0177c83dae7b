# Every service now runs with its own files. Their certificates show that the operator has the CA's key.
- name: Delete the secrets that the services of 0.4 shared
  ansible.builtin.import_tasks: files.yml
  vars: {axolotl_has_restarted: true}

- name: Note the settings
  ansible.builtin.import_tasks: applied.yml
