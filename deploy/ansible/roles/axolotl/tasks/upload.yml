# Earlier releases have neither maintenance nor the nodes' unit.
- name: Upload the package, which must be release 0.4 or later
  ansible.builtin.copy:
    src: "{{ axolotl_local.package }}"
    dest: /var/cache/axolotl.deb
    mode: "0644"
    validate: sh -c 'dpkg --compare-versions "$(dpkg-deb --field "$0" Version)" ge 0.4~' %s
  register: axolotl_upload
