# restore.yml on a chain with owners. The other members' validators keep the chain, so only the registry is rebuilt.
- name: Require the consent
  ansible.builtin.assert:
    that: old_site_is_off | default(false) | bool
    fail_msg: >-
      Nothing was changed. This chain has owners, so restore.yml rebuilds only its registry, and no block is lost.
      If the old registry is off for good, add -e old_site_is_off=true.
    quiet: true
  run_once: true

- name: Install
  ansible.builtin.import_tasks: install.yml

- name: Configure
  ansible.builtin.import_tasks: configure.yml

- name: Stage the store
  ansible.builtin.import_tasks: adopt.yml
