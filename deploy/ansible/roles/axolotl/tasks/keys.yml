- name: Create the nodes' keys
  ansible.builtin.shell:
    cmd: >-
      install -d -o axolotl-node -g axolotl-node -m 700 /var/lib/axolotl/node-{{ item }} &&
      runuser -u axolotl-node -- axolotl --config /etc/axolotl/node/axolotl.toml keys init --data-dir /var/lib/axolotl/node-{{ item }}
    chdir: /
    creates: /var/lib/axolotl/node-{{ item }}/node.key
  loop: "{{ axolotl_me.nodes | map(attribute='slot') | list }}"
  when: axolotl_plan.kind != 'followers'
