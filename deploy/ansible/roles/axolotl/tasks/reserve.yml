# Begins the maintenance of a machine's zone. Another machine calls the registry, since this one's program may be what failed.
- name: Note the maintenance
  axolotl_write:
    files: [{path: /etc/axolotl/maintenance}]

- name: Begin the maintenance
  axolotl_await:
    command: maintenance begin {{ axolotl_me.zone | quote }} --for {{ [3600, 4 * axolotl_timeout | int] | max }}s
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
