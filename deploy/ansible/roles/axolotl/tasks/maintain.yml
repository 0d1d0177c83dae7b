# Restarts, upgrades or reboots a machine during a maintenance of its zone. After a failure the zone stays reserved, and the next
# run starts with it. Another machine calls the registry, since this one's program may be what failed.
- name: Check the offline keys
  ansible.builtin.import_tasks: offline_keys.yml
  when: axolotl_action is not defined

- name: Wait until the site can spare a machine
  ansible.builtin.include_tasks: healthy.yml
  when: not ansible_facts.axolotl.in_maintenance and axolotl_action | default('deploy') in ['deploy', 'rotate']

- name: Upload the package
  ansible.builtin.include_tasks: upload.yml
  when: axolotl_action | default('') == 'upgrade'

- name: Note the maintenance
  axolotl_write:
    files: [{path: /etc/axolotl/maintenance}]

- name: Begin the maintenance
  axolotl_await:
    command: maintenance begin {{ inventory_hostname | quote }} --for {{ [3600, 4 * axolotl_timeout | int] | max }}s
    waits: true
  delegate_to: "{{ axolotl_neighbour }}"
  register: axolotl_begin
  changed_when: axolotl_begin.msg is not defined
  failed_when: false

- name: Forget a maintenance that was refused
  axolotl_write: {absent: [/etc/axolotl/maintenance]}
  when: not ansible_facts.axolotl.in_maintenance and axolotl_begin.answer.state | default('') == 'failed'

- name: Require that the machine can go
  ansible.builtin.assert:
    that: axolotl_begin.answer.state | default('') == 'done'
    fail_msg: "{{ axolotl_begin.msg | default('') }}"
    quiet: true

- name: Give the nodes new keys
  when: axolotl_action | default('deploy') in ['deploy', 'rotate'] and axolotl_old_slots | length > 0
  block:
    - name: Wait until spares have taken all their seats
      axolotl_await: {goal: unseated, subject: "{{ inventory_hostname }}"}
      delegate_to: "{{ axolotl_neighbour }}"

    - name: Replace the keys
      ansible.builtin.script: rekey.sh {{ axolotl_old_slots | join(' ') }}
      changed_when: true

- name: Install the package
  ansible.builtin.include_tasks: package.yml
  when: axolotl_action | default('') == 'upgrade'

- name: Give each service its own user and secrets
  ansible.builtin.include_tasks: configure.yml
  when: axolotl_action | default('') == 'upgrade' and inventory_hostname in axolotl_plan.migrating

- name: Reboot
  ansible.builtin.reboot: {reboot_timeout: "{{ axolotl_timeout }}"}
  when: axolotl_action | default('') == 'reboot'

# In one transaction, so that systemd orders them as for a reboot.
- name: Restart the services  # noqa: command-instead-of-module
  ansible.builtin.shell:
    cmd: systemctl daemon-reload && systemctl restart axolotl-*
    chdir: /etc/systemd/system/multi-user.target.wants
  when: axolotl_action | default('') != 'reboot'
  changed_when: true

- name: Wait for the gateway
  ansible.builtin.uri: {url: "https://127.0.0.1:8545/readyz", validate_certs: false, use_proxy: false}
  register: axolotl_result
  until: axolotl_result.status == 200
  retries: 30
  delay: 2

- name: Swap the old keys for the new ones in the registry
  when: axolotl_action | default('deploy') in ['deploy', 'rotate'] and axolotl_state.stage == 'trust'
  block:
    - name: Read the keys
      axolotl_facts:

    - name: Admit them
      ansible.builtin.include_tasks: admit.yml

- name: End the maintenance
  axolotl_await: {command: "maintenance end {{ inventory_hostname | quote }}", waits: true}
  delegate_to: "{{ axolotl_neighbour }}"
  changed_when: true

- name: Verify the machine
  ansible.builtin.include_tasks: healthy.yml

- name: Note the settings, and the end of the maintenance
  ansible.builtin.import_tasks: applied.yml
  vars: {axolotl_ends_maintenance: true}
