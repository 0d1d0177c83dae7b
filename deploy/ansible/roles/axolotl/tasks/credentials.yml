- name: Read the registry's CA and join token
  ansible.builtin.slurp: {src: "{{ axolotl_registry_dir }}/{{ item }}"}
  loop: [ca.pem, join_token]
  delegate_to: "{{ axolotl_plan.source }}"
  run_once: true
  register: axolotl_read
  no_log: true

- name: Equip the operator's computer
  delegate_to: localhost
  become: false
  run_once: true
  block:
    - name: Save the CAs that clients trust
      ansible.builtin.copy:
        dest: "{{ axolotl_local.site }}/ca.pem"
        content: |
          {{ lookup('file', axolotl_local.site ~ '/site-ca.pem') }}
          {{ axolotl_read.results[0].content | b64decode | trim }}
        mode: "0644"

    - name: Save the operator's settings
      ansible.builtin.template: {src: operator.toml.j2, dest: "{{ axolotl_local.site }}/axolotl.toml", mode: "0644"}
      vars: {axolotl_by: host}

- name: Copy the join token
  ansible.builtin.copy:
    dest: /etc/axolotl/site/join_token
    content: "{{ axolotl_read.results[1].content | b64decode }}"
    owner: axolotl
    mode: "0600"
  no_log: true

- name: Copy the CAs
  ansible.builtin.copy: {src: "{{ axolotl_local.site }}/ca.pem", dest: /etc/axolotl/site/ca.pem, mode: "0644"}

- name: Write the operator's settings on each machine
  ansible.builtin.template: {src: operator.toml.j2, dest: /etc/axolotl/site/axolotl.toml, mode: "0644"}
  vars: {axolotl_by: address}
