# Sets axolotl_status, and refreshes the facts.
- name: Wait until the chain would survive the loss of any machine
  axolotl_await: {command: "status --check --strict --gateway {{ axolotl_own_gateway | quote }}", goal: healthy}
  register: axolotl_status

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
