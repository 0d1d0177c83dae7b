- name: Upload the package, which must be release 0.7 or later
  ansible.builtin.copy:
    src: "{{ axolotl_local.package }}"
    dest: /var/cache/axolotl.deb
    mode: "0644"
    validate: >-
      sh -c 'version=$(dpkg-deb --field "$0" Version) || exit; dpkg --compare-versions "$version" ge 0.7~ ||
      { echo "axolotl_package is release $version, but these playbooks need 0.7 or later" >&2; exit 1; }' %s
  register: axolotl_upload
