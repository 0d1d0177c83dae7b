- name: Update a running machine
  when: not axolotl_me.needs_setup
  ansible.builtin.include_tasks: configure.yml

- name: Compare the settings with those that the services have read
  axolotl_facts:

- name: Restart
  ansible.builtin.include_tasks: maintain.yml
  vars: {axolotl_action: deploy}
  when: ansible_facts.axolotl.settings != ansible_facts.axolotl.applied or ansible_facts.axolotl.in_maintenance
