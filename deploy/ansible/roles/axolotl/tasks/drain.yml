# A member's way to free the machine axolotl_leaving. It has no admin token, so each node asks the registry for itself.
- name: Ask whether the node has a seat
  axolotl_node: {goal: ready, seconds: 0}
  delegate_to: "{{ axolotl_leaving }}"
  register: axolotl_own
  failed_when: false

# Only the registry's operator can withdraw a drain.
- name: Require a spare
  when: axolotl_own.status.is_validator | default(false)
  vars:
    axolotl_others: "{{ groups.axolotl | difference([axolotl_leaving, axolotl_retiring | default('')]) }}"
  block:
    - name: Wait for the other nodes
      axolotl_node: {goal: ready, seconds: "{{ axolotl_timeout }}"}
      loop: "{{ axolotl_others }}"
      delegate_to: "{{ item }}"
      register: axolotl_asked
      ignore_unreachable: true
      failed_when: false

    - name: Require that one of them can take the seat
      ansible.builtin.assert:
        that: axolotl_asked.results | selectattr('status', 'defined') | rejectattr('status.is_validator') | list | length > 0
        fail_msg: >-
          {{ axolotl_leaving }} has a seat and no spare is ready, so it was left running.
          Repair {{ axolotl_others | join(' or ') }}, or add a machine, with member.yml.
        quiet: true

- name: Note the maintenance
  axolotl_write:
    files: [{path: /etc/axolotl/maintenance}]
  delegate_to: "{{ axolotl_leaving }}"

- name: Drain the node
  axolotl_node: {goal: drained, seconds: "{{ axolotl_timeout }}"}
  delegate_to: "{{ axolotl_leaving }}"
  when: axolotl_plan.kind == 'member'
