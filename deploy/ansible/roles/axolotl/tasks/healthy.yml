# Sets axolotl_status, and refreshes the facts.
- name: Wait until the chain would survive the loss of any machine
  ansible.builtin.command: "{{ axolotl_as_operator }} status --check --strict --json --gateway {{ axolotl_own_gateway | quote }}"
  register: axolotl_status
  vars:
    # This run may be what repairs certificates or the backup. Earlier releases list no failed checks.
    axolotl_failed: "{{ (axolotl_status.stdout | default('{}', true) | from_json).failed_checks | default([]) | map(attribute='code') | list }}"
    axolotl_passed: "{{ axolotl_status.rc == 0 or (axolotl_failed | length > 0 and axolotl_failed | reject('match', 'certificate_|backup_') | list == []) }}"
  until: axolotl_passed | bool
  failed_when: not axolotl_passed | bool
  retries: "{{ axolotl_timeout | int // 2 }}"
  delay: 2
  changed_when: false

- name: Look at the services
  axolotl_facts:

# The chain can be healthy without a surplus spare, or a third replica.
- name: Require that all of them run
  ansible.builtin.assert:
    that: ansible_facts.axolotl.enabled is subset(ansible_facts.axolotl.running)
    fail_msg: >-
      Not running: {{ ansible_facts.axolotl.enabled | difference(ansible_facts.axolotl.running) | join(', ') }}.
      See `journalctl -u UNIT` on {{ inventory_hostname }}.
    quiet: true
