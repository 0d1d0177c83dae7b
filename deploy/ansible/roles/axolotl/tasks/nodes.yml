- name: Write the registry's CA and join token
  ansible.builtin.import_tasks: files.yml

- name: Create the nodes' keys
  ansible.builtin.shell:
    cmd: >-
      install -d -o axolotl-node -g axolotl-node -m 700 /var/lib/axolotl/node-{{ item }} &&
      runuser -u axolotl-node -- axolotl --config /etc/axolotl/node/axolotl.toml keys init --data-dir /var/lib/axolotl/node-{{ item }}
    chdir: /
    creates: /var/lib/axolotl/node-{{ item }}/node.key
  loop: "{{ axolotl_me.nodes | map(attribute='slot') | list }}"

- name: Start the services
  ansible.builtin.systemd: {name: "{{ item }}", state: started, enabled: true}
  loop: "{{ axolotl_me.stopped | reject('in', ['axolotl-etcd', 'axolotl-registry']) | list }}"

- name: Read the keys
  axolotl_facts:

- name: Note the settings
  ansible.builtin.import_tasks: applied.yml
  when: axolotl_me.was_off
