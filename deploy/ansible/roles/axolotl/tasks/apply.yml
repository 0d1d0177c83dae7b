- name: Wait for the other members
  ansible.builtin.meta: end_play
  when: axolotl_ends_early

- name: Check the other machines
  ansible.builtin.import_tasks: present.yml

- name: Update a running machine
  ansible.builtin.include_tasks: configure.yml
  when: not axolotl_me.needs_setup

- name: Compare the settings with those that the services have read
  axolotl_facts:

- name: Restart
  ansible.builtin.include_tasks: maintain.yml
  when: >-
    ansible_facts.axolotl.settings != ansible_facts.axolotl.applied or ansible_facts.axolotl.in_maintenance or axolotl_old_slots | length > 0

- name: Finish the migration
  ansible.builtin.include_tasks: migrated.yml
  when: ansible_facts.axolotl.shares_user
