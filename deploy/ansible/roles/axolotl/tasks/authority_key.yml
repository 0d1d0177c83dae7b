# Copies the authority key, with any appointment, from the machine axolotl_from.
- name: Create the registry's directory
  ansible.builtin.file: {path: "{{ axolotl_registry_dir }}", state: directory, owner: axolotl, group: axolotl, mode: "0700"}

- name: Read the authority key
  ansible.builtin.slurp: {src: "{{ axolotl_registry_dir }}/{{ item }}"}
  loop: [appointment.json, authority_key]
  delegate_to: "{{ axolotl_from }}"
  register: axolotl_read
  failed_when: item == 'authority_key' and axolotl_read.content is not defined
  no_log: true

- name: Copy the authority key
  axolotl_write:
    files: [{path: "{{ item.source }}", base64: "{{ item.content }}", owner: axolotl, mode: "0600"}]
  loop: "{{ axolotl_read.results | selectattr('content', 'defined') | list }}"
  when: not ansible_facts.axolotl.has_authority_key
  no_log: true
