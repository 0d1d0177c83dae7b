- name: Write the registry's CA and join token
  ansible.builtin.import_tasks: files.yml

- name: Create the keys
  ansible.builtin.import_tasks: keys.yml

- name: Start the services
  ansible.builtin.systemd: {name: "{{ item }}", state: started, enabled: true}
  loop: "{{ axolotl_me.stopped | reject('in', ['axolotl-etcd', 'axolotl-registry']) | list }}"

- name: Read the keys
  axolotl_facts:

- name: Note the settings
  ansible.builtin.import_tasks: applied.yml
  when: axolotl_me.was_off
