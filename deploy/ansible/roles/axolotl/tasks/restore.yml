# Leaves a restored validator and store on one machine, and no other data in place. site.yml does the rest.
- name: Install
  ansible.builtin.import_tasks: install.yml

- name: Take over a data disk that outlived its system
  ansible.builtin.file: {path: /var/lib/axolotl, owner: axolotl, group: axolotl, recurse: true}
  when: ansible_facts.axolotl.has_data and not ansible_facts.axolotl.site_ca

- name: Configure
  ansible.builtin.import_tasks: configure.yml

- name: Restore, unless an interrupted run has done so
  when: axolotl_plan.staged | length == 0
  vars:
    # As the registry's user, for the share and the signer, but with access to the nodes' disks.
    axolotl_restore: >-
      setpriv --reuid axolotl --regid axolotl --init-groups --reset-env --inh-caps +dac_override,+fowner --ambient-caps +dac_override,+fowner
      env WITHOUT={{ axolotl_waivers | quote }} axolotl --config /etc/axolotl/axolotl.toml restore --json --claims /var/lib/axolotl/restored
      {% if axolotl_backup_url %}{{ axolotl_state.backup_url | quote }}{% endif %}
      {% for disk in ansible_facts.axolotl.disks %} --disk {{ disk }}{% endfor %}
      {% if height is defined %} --height {{ height | string | quote }}{% endif %}
  block:
    - name: Create the directories for the restored data
      ansible.builtin.file: {path: "/var/lib/axolotl/restored/{{ item }}", state: directory, owner: axolotl, mode: "0700"}
      loop: [node1, registry]

    # An old copy of the site directory would drop every block since the rotation, and bring back the old secrets.
    - name: Look for a newer archive
      ansible.builtin.command:
        cmd: "{{ axolotl_as_service }} backup list {{ axolotl_state.next_backup_url | quote }} {{ axolotl_backup_access }}"
        chdir: /
      register: axolotl_result
      changed_when: false
      failed_when: false
      when: axolotl_backup_url | length > 0 and height is not defined and inventory_hostname == axolotl_plan.source

    - name: Require the newest archive
      ansible.builtin.assert:
        that: axolotl_result is skipped or (axolotl_result.rc != 0 and 'password is wrong' not in axolotl_result.stderr)
        fail_msg: >-
          A rotation has started a newer archive, {{ axolotl_state.next_backup_url }}. Use the site directory with which rotate.yml ran,
          or name the newest rotation-N in axolotl_backup_url. To restore the older archive anyway, add -e height=N.
        quiet: true

    # A wrong password or bucket must show while any survivors still serve.
    - name: Plan the restore
      ansible.builtin.include_tasks: restore_plan.yml

    - name: Require a majority of the offline keys
      axolotl_offline: {step: check, chain: "{{ axolotl_best.offline_keys }}"}
      when: axolotl_best.offline_keys | default(none) is mapping
      run_once: true

    - name: Require the consents
      ansible.builtin.assert:
        that: axolotl_has_consent
        fail_msg: >-
          Nothing was stopped or restored. If the old machines that are not in the inventory are off for good, and you give up all
          blocks after the plan's last one, add -e old_site_is_off=true -e accept_data_loss=true.
        quiet: true
      run_once: true

    - name: Stop the survivors
      ansible.builtin.script: clear.sh stop
      changed_when: true

    - name: Plan again, since the survivors may have added blocks
      ansible.builtin.include_tasks: restore_plan.yml
      when: axolotl_plan.machines.values() | rejectattr('was_off') | list | length > 0

    - name: Without a backup, take the authority key from a survivor
      ansible.builtin.include_tasks: authority_key.yml
      vars: {axolotl_from: "{{ axolotl_plan.key_holders[0] }}"}
      when: not axolotl_backup_url and not axolotl_has_signer and inventory_hostname == axolotl_best.machine

    - name: Restore on the machine with the last block
      when: inventory_hostname == axolotl_best.machine
      vars:
        axolotl_consented: >-
          {{ axolotl_restore }} --old-site-is-off --accept-data-loss
          {% if not axolotl_backup_url and not axolotl_has_signer %} --authority-key {{ axolotl_registry_dir }}/authority_key{% endif %}
        axolotl_to_approve: "{{ (axolotl_result.stdout | default('{}', true) | from_json).to_approve | default({}, true) }}"
      block:
        - name: Restore
          ansible.builtin.command: {cmd: "{{ axolotl_consented }}", chdir: /}
          register: axolotl_result
          failed_when: axolotl_result.rc != 0 and axolotl_to_approve | length == 0
          changed_when: true

        - name: Approve the restart with the offline keys
          axolotl_offline:
            step: approve_restart
            chain: "{{ axolotl_best.offline_keys }}"
            record: "{{ axolotl_to_approve.record }}"
            genesis: "{{ axolotl_to_approve.genesis }}"
          when: axolotl_result.rc != 0

        - name: Restore with the approvals
          ansible.builtin.command: {cmd: "{{ axolotl_consented }}", chdir: /}
          when: axolotl_result.rc != 0
          changed_when: true

- name: Read the restored genesis
  ansible.builtin.command: axolotl genesis show --json /var/lib/axolotl/restored/node1/genesis.json
  delegate_to: "{{ axolotl_plan.staged[0] if axolotl_plan.staged else axolotl_best.machine }}"
  register: axolotl_result
  changed_when: false
  run_once: true

- name: Require the consents and the recorded chain, also after an interruption
  ansible.builtin.assert:
    that:
      - axolotl_has_consent
      - axolotl_plan.record.genesis_hash | default(none) in [none, (axolotl_result.stdout | from_json).genesis_hash]
    fail_msg: A restore is staged in /var/lib/axolotl/restored. It must be of this chain, and needs the same consents as before.
    quiet: true
  run_once: true

- name: Move the old data aside
  ansible.builtin.script: clear.sh supersede
  changed_when: true

- name: Record that the site needs a new etcd cluster
  axolotl_directory:
    step: record
    record: >-
      {{ dict(axolotl_record.items() | selectattr(0, 'in', ['archives', 'rotation', 'removed']),
              genesis_hash=(axolotl_result.stdout | from_json).genesis_hash, restored_at=now(true, '%Y%m%dT%H%M%SZ')) }}
  run_once: true
