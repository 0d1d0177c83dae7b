# The apt module would skip another build of the same version.
- name: Install the package
  ansible.builtin.command: dpkg --install --force-confold --force-confmiss /var/cache/axolotl.deb
  changed_when: true

- name: Note which package is installed
  ansible.builtin.copy: {dest: /etc/axolotl/package, content: "{{ axolotl_upload.checksum }}", mode: "0644"}
