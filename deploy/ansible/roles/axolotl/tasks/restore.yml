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
    axolotl_restore: >-
      {{ axolotl_as_service }} restore --json --claims /var/lib/axolotl/restored
      {% if axolotl_backup_url %}{{ axolotl_backup_url | quote }}{% endif %}
      {% for disk in ansible_facts.axolotl.disks %} --disk {{ disk }}{% endfor %}
      {% if height is defined %} --height {{ height | string | quote }}{% endif %}
  block:
    - name: Discard what a killed restore has half moved
      ansible.builtin.command: {cmd: rm -r /var/lib/axolotl/restored, removes: "/var/lib/axolotl/restored/node1/[!r]*"}

    - name: Create the directories for the restored data
      ansible.builtin.file: {path: "/var/lib/axolotl/restored/{{ item }}", state: directory, owner: axolotl, mode: "0700"}
      loop: [node1, registry]

    # A wrong password or bucket must show while any survivors still serve.
    - name: Plan the restore
      ansible.builtin.include_tasks: restore_plan.yml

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
      when: not axolotl_backup_url and inventory_hostname == axolotl_best.machine

    - name: Restore on the machine with the last block
      ansible.builtin.command:
        cmd: >-
          {{ axolotl_restore }} --old-site-is-off --accept-data-loss
          {% if not axolotl_backup_url %} --authority-key {{ axolotl_registry_dir }}/authority_key{% endif %}
        chdir: /
      when: inventory_hostname == axolotl_best.machine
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
  ansible.builtin.copy:
    dest: "{{ axolotl_local.site }}/site.json"
    content: >-
      {{ {'genesis_hash': (axolotl_result.stdout | from_json).genesis_hash, 'restored_at': now(true, '%Y%m%dT%H%M%SZ')} | to_nice_json }}
    mode: "0600"
  delegate_to: localhost
  become: false
  run_once: true
