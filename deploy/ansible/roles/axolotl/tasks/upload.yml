# Earlier releases have neither maintenance nor the nodes' unit.
- name: Upload the package, which must be release 0.4 or later
  ansible.builtin.copy:
    src: "{{ axolotl_local.package }}"
    dest: /var/cache/axolotl.deb
    mode: "0644"
    validate: sh -c 'dpkg --compare-versions "$(dpkg-deb --field "$0" Version)" ge 0.4~' %s
  register: axolotl_upload

- name: Refuse a rollback to a release that cannot read the site's tokens
  when: axolotl_state.has_named_tokens or axolotl_surveys.values() | selectattr('has_named_tokens') | list | length > 0
  block:
    - name: Read the package's version
      ansible.builtin.command: dpkg-deb --field /var/cache/axolotl.deb Version
      register: axolotl_result
      changed_when: false

    - name: Require release 0.5
      ansible.builtin.assert:
        that: not axolotl_result.stdout.startswith('0.4')
        fail_msg: >-
          Release 0.4 takes only one admin token and one read token, so it was not installed. Finish any rotation, leave one secret
          without a name in {{ axolotl_local.site }}/admin_token, and run site.yml first.
        quiet: true
