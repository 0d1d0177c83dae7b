# Sets axolotl_awaits_take_over. Only the operator can know that no other registry is in use, so no playbook confirms a takeover.
- name: Ask whether the nodes obey this registry
  axolotl_await: {goal: formed}
  delegate_to: "{{ axolotl_plan.source }}"
  register: axolotl_status
  run_once: true

- name: Note the answer
  ansible.builtin.set_fact:
    axolotl_awaits_take_over: "{{ axolotl_status.answer | axolotl_needs_take_over }}"

- name: Say what the registry waits for
  ansible.builtin.debug:
    msg:
      - The registry runs, and heals nothing until it has taken over.
      - >-
        1. Send the members {{ axolotl_local.site }}/registry-ca.pem and this line. Each then runs member.yml, which restarts nothing.
        axolotl_registry_url: {{ axolotl_plan.public_registry_url }}
      - >-
        2. When a quorum of validators has switched, and no other registry is in use, run:
        axolotl --config {{ (axolotl_local.site ~ '/axolotl.toml') | quote }} registry take-over
      - 3. Run site.yml again.
  run_once: true
  when: axolotl_awaits_take_over
