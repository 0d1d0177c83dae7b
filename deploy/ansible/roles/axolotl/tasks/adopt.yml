# Gives a chain with owners a new registry, from an appointment or the backup, while its nodes run. Leaves the store on one machine,
# and site.yml does the rest.
- name: Stage the store, unless an interrupted run has done so
  when: axolotl_plan.staged | length == 0 and inventory_hostname == axolotl_plan.source
  vars:
    axolotl_handed: /run/axolotl-appointment
    # Only the rename below makes the store count as staged.
    axolotl_staging: /var/lib/axolotl/restored/staging
  block:
    - name: Discard what an interrupted run has half written
      ansible.builtin.file: {path: "{{ axolotl_staging }}", state: absent}

    - name: Create the directory for the store
      ansible.builtin.file: {path: "{{ axolotl_staging }}", state: directory, owner: axolotl, group: axolotl, mode: "0700"}

    - name: Hand over the key and its appointment
      axolotl_owner: {step: hand_over, directory: "{{ axolotl_handed }}"}
      when: axolotl_appointment | length > 0

    - name: Build the store from the appointment
      ansible.builtin.command:
        cmd: >-
          {{ axolotl_as_service }} registry adopt --data-dir {{ axolotl_staging }} --genesis {{ axolotl_handed }}/genesis.json
          --appointment {{ axolotl_handed }}/appointment
          {{ '' if axolotl_has_signer else '--authority-key ' ~ axolotl_handed ~ '/authority_key' }}
        chdir: /
      changed_when: true
      when: axolotl_appointment | length > 0

    - name: Read the store from the backup
      ansible.builtin.command:
        cmd: >-
          {{ axolotl_as_service }} registry restore {{ axolotl_state.backup_url | quote }} --data-dir {{ axolotl_staging }}
          --password-file /etc/axolotl/registry/backup.pass
        chdir: /
      changed_when: true
      when: axolotl_appointment | length == 0

    - name: Mark the store as staged
      ansible.builtin.command: mv --no-target-directory {{ axolotl_staging }} /var/lib/axolotl/restored/registry
      changed_when: true

  always:
    - name: Remove the copy of the key
      ansible.builtin.file: {path: "{{ axolotl_handed }}", state: absent}

- name: Move the old store aside, and leave the nodes running
  ansible.builtin.script: clear.sh registry
  changed_when: true

- name: Record that the site needs a new etcd cluster
  axolotl_directory:
    step: record
    record: >-
      {{ dict(axolotl_plan.record.items() | rejectattr(0, 'in', ['cluster_id']),
              node_keys=axolotl_plan.node_keys_after_restore,
              kind='site',
              was_member=axolotl_plan.was_member,
              inherited=axolotl_plan.inherited,
              restored_at=now(true, '%Y%m%dT%H%M%SZ')) }}
  run_once: true

- name: Copy the record to the machines
  ansible.builtin.import_tasks: record.yml
