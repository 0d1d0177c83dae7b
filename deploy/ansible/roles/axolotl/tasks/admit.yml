# Sets axolotl_status to the status of the formed chain.
- name: Make the registry's nodes match the machines
  run_once: true
  vars:
    axolotl_nodes: >-
      {{ dict(ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, ['ansible_facts', 'axolotl', 'nodes']))) }}
    axolotl_due: "{{ axolotl_status.stdout | from_json | axolotl_admissions(axolotl_nodes, axolotl_wanted.retiring) }}"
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

    # Together, these bar a key for good. During a recovery they are refused at once; a timeout is final.
    - name: Remove the nodes of wiped disks and of a retiring machine
      ansible.builtin.command: >-
        {{ axolotl_as_operator }} nodes {{ item }} --json --yes --timeout {{ axolotl_timeout }}s {{ axolotl_due.remove | join(' ') }}
      loop: [remove, revoke]
      register: axolotl_result
      until: axolotl_result.rc == 0 or (axolotl_result.stdout | default('{}', true) | from_json).state | default('') == 'pending'
      retries: 20
      delay: 3
      when: axolotl_due.remove | length > 0
      changed_when: true

    - name: Wait for the genesis
      ansible.builtin.command: "{{ axolotl_as_operator }} status --json"
      register: axolotl_status
      until: axolotl_status.rc == 0 and (axolotl_status.stdout | from_json).genesis_hash is string
      retries: "{{ axolotl_timeout | int // 2 }}"
      delay: 2
      changed_when: false

# A key is approved only once, so a run never undoes `axolotl nodes revoke`.
- name: Note the approvals
  ansible.builtin.copy: {dest: "/etc/axolotl/node-{{ item.slot }}.approved", content: "{{ item.peer_id }}", mode: "0644"}
  loop: "{{ ansible_facts.axolotl.nodes | selectattr('is_new') | list }}"
  loop_control: {label: "{{ item.slot }}"}
