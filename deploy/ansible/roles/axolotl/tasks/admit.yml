# Sets axolotl_status.answer to the status of the formed chain.
- name: Make the registry's nodes match the machines
  run_once: true
  delegate_to: "{{ axolotl_plan.source }}"
  vars:
    axolotl_nodes: >-
      {{ dict(ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, ['ansible_facts', 'axolotl', 'nodes']))) }}
    axolotl_due: >-
      {{ axolotl_status.stdout | from_json
         | axolotl_admissions(axolotl_nodes, axolotl_retiring | default(''), axolotl_owner, axolotl_plan.zone_prefix) }}
  block:
    - name: Wait for new nodes to register
      ansible.builtin.command: "{{ axolotl_as_operator }} status --json"
      register: axolotl_status
      until: axolotl_status.rc == 0 and axolotl_due.registered
      retries: 45
      delay: 2
      changed_when: false

    - name: Require the recorded chain
      ansible.builtin.assert:
        that: (axolotl_status.stdout | from_json).genesis_hash == axolotl_plan.record.genesis_hash
        fail_msg: The registry does not run the chain in {{ axolotl_local.site }}/site.json, so no node was approved.
        quiet: true
      when: not axolotl_plan.new_chain

    # The registry may fail over while the nodes load the machines.
    - name: Approve the new nodes
      ansible.builtin.command: "{{ axolotl_as_operator }} nodes approve --json {{ axolotl_due.approve | join(' ') }}"
      register: axolotl_result
      until: axolotl_result.rc == 0
      retries: 10
      delay: 2
      when: axolotl_due.approve | length > 0
      changed_when: true

    # Together, these bar a key for good. During a recovery they are refused.
    - name: Remove the nodes of wiped disks, old keys and a retiring machine
      when: axolotl_due.remove | length > 0
      vars:
        # A retiring machine's spares could still get seats.
        axolotl_needs_drain: >-
          {{ axolotl_retiring is defined or 'validator' in axolotl_due.remove | map('extract', (axolotl_status.stdout | from_json).nodes, 'role') }}
      block:
        - name: Drain them
          axolotl_await: {command: "nodes drain --yes --no-wait {{ axolotl_due.remove | join(' ') }}"}
          changed_when: true
          when: axolotl_needs_drain

        - name: Wait until their seats have moved
          axolotl_await: {goal: drained, subject: "{{ axolotl_due.remove }}"}
          when: axolotl_needs_drain

        # A removed node is no longer listed, so after an interruption no run would revoke it.
        - name: Revoke them, and request their removal
          ansible.builtin.command: "{{ axolotl_as_operator }} nodes {{ item }} --json --yes --no-wait {{ axolotl_due.remove | join(' ') }}"
          loop: [revoke, remove]
          register: axolotl_result
          until: axolotl_result.rc == 0
          retries: 20
          delay: 3
          changed_when: true

        - name: Wait until they are gone
          axolotl_await: {goal: removed, subject: "{{ axolotl_due.remove }}"}

    - name: Wait for the genesis
      axolotl_await: {goal: formed}
      register: axolotl_status

# A key is approved only once, so a run never undoes `axolotl nodes revoke`.
- name: Note the approvals
  axolotl_write:
    files: [{path: "/etc/axolotl/node-{{ item.slot }}.approved", text: "{{ item.peer_id }}", mode: "0600"}]
  loop: "{{ ansible_facts.axolotl.nodes | selectattr('is_new') | list }}"
  loop_control: {label: "{{ item.slot }}"}
