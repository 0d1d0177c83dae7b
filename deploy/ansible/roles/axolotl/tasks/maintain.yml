# Restarts, upgrades or reboots a machine during a maintenance of its zone. After a failure the zone stays reserved, and the next
# run starts with it. Another machine calls the registry, since this one's program may be what failed.
- name: Wait until the site can spare a machine
  ansible.builtin.include_tasks: healthy.yml
  when: not ansible_facts.axolotl.in_maintenance and axolotl_action == 'deploy'

- name: Upload the package
  ansible.builtin.include_tasks: upload.yml
  when: axolotl_action == 'upgrade'

- name: Note the maintenance
  ansible.builtin.copy: {dest: /etc/axolotl/maintenance, content: "", mode: "0644"}

- name: Begin the maintenance
  ansible.builtin.command: >-
    {{ axolotl_as_operator }} maintenance begin {{ inventory_hostname | quote }} --json --timeout {{ axolotl_timeout }}s
    --for {{ [3600, 4 * axolotl_timeout | int] | max }}s
  delegate_to: "{{ axolotl_neighbour }}"
  register: axolotl_begin
  changed_when: axolotl_begin.rc == 0
  failed_when: false

- name: Forget a maintenance that was refused
  ansible.builtin.file: {path: /etc/axolotl/maintenance, state: absent}
  when: not ansible_facts.axolotl.in_maintenance and (axolotl_begin.stdout | default('{}', true) | from_json).state | default('') == 'failed'

- name: Require that the machine can go
  ansible.builtin.assert:
    that: axolotl_begin.rc == 0
    fail_msg: "{{ axolotl_begin.stderr }}"
    quiet: true

- name: Install the package
  ansible.builtin.include_tasks: package.yml
  when: axolotl_action == 'upgrade'

- name: Reboot
  ansible.builtin.reboot: {reboot_timeout: "{{ axolotl_timeout }}"}
  when: axolotl_action == 'reboot'

# In one transaction, so that systemd orders them as for a reboot.
- name: Restart the services  # noqa: command-instead-of-module
  ansible.builtin.shell:
    cmd: systemctl daemon-reload && systemctl restart axolotl-*
    chdir: /etc/systemd/system/multi-user.target.wants
  when: axolotl_action != 'reboot'
  changed_when: true

- name: Wait for the gateway
  ansible.builtin.uri: {url: "https://127.0.0.1:8545/readyz", validate_certs: false, use_proxy: false}
  register: axolotl_result
  until: axolotl_result.status == 200
  retries: 30
  delay: 2

- name: End the maintenance
  ansible.builtin.command: >-
    {{ axolotl_as_operator }} maintenance end {{ inventory_hostname | quote }} --json --timeout {{ axolotl_timeout }}s
  delegate_to: "{{ axolotl_neighbour }}"
  changed_when: true

- name: Verify the machine
  ansible.builtin.include_tasks: healthy.yml

- name: Note the settings that the services have read
  ansible.builtin.copy: {dest: /etc/axolotl/applied, content: "{{ ansible_facts.axolotl.settings }}", mode: "0644"}

- name: Note the end of the maintenance
  ansible.builtin.file: {path: /etc/axolotl/maintenance, state: absent}
