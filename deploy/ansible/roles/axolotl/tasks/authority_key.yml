# Copies the authority key from the machine axolotl_from.
- name: Create the registry's directory
  ansible.builtin.file: {path: "{{ axolotl_registry_dir }}", state: directory, owner: axolotl, group: axolotl, mode: "0700"}

- name: Read the authority key
  ansible.builtin.slurp: {src: "{{ axolotl_registry_dir }}/authority_key"}
  delegate_to: "{{ axolotl_from }}"
  register: axolotl_read
  no_log: true

- name: Copy the authority key
  ansible.builtin.copy:
    dest: "{{ axolotl_registry_dir }}/authority_key"
    content: "{{ axolotl_read.content | b64decode | string }}"
    owner: axolotl
    mode: "0600"
    force: false
  no_log: true
