- name: Create the nodes' keys
  ansible.builtin.command:
    cmd: "{{ axolotl_as_service }} keys init --data-dir /var/lib/axolotl/node-{{ item }}"
    chdir: /
    creates: /var/lib/axolotl/node-{{ item }}/node.key
  loop: "{{ axolotl_me.nodes | map(attribute='slot') | list }}"

- name: Start the services
  ansible.builtin.systemd: {name: "{{ item }}", state: started, enabled: true}
  loop: "{{ axolotl_me.stopped | reject('in', ['axolotl-etcd', 'axolotl-registry']) | list }}"

- name: Read the keys
  axolotl_facts:

- name: Note the settings that the services have read
  ansible.builtin.copy: {dest: /etc/axolotl/applied, content: "{{ ansible_facts.axolotl.settings }}", mode: "0644"}
  when: axolotl_me.was_off
