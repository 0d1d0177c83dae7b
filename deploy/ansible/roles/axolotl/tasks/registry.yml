- name: Fill the new cluster
  when: axolotl_plan.founding and inventory_hostname == axolotl_plan.source
  block:
    - name: Create the registry's directory
      ansible.builtin.file: {path: "{{ axolotl_registry_dir }}", state: directory, owner: axolotl, group: axolotl, mode: "0700"}

    - name: Move the restored data into place
      ansible.builtin.command:
        cmd: mv --no-target-directory /var/lib/axolotl/restored/{{ item.0 }} {{ item.1 }}
        removes: /var/lib/axolotl/restored/{{ item.0 }}
      loop: [[node1, /var/lib/axolotl/node-1], [registry, "{{ axolotl_registry_dir }}"]]
      when: axolotl_plan.restored

    # An election in etcd can outlast the command's calls.
    - name: Create the registry's store
      ansible.builtin.command:
        cmd: >-
          {{ axolotl_as_service }} registry store {{ 'move --to etcd' if axolotl_plan.restored else 'init' }}
          --data-dir {{ axolotl_registry_dir }}
        chdir: /
      register: axolotl_result
      until: axolotl_result.rc == 0
      retries: 10
      delay: 2
      changed_when: true

# Before any registry runs, so that no later run can form a second chain.
- name: Record the cluster
  ansible.builtin.import_tasks: record.yml
  vars:
    axolotl_news:
      cluster_id: "{{ hostvars[axolotl_plan.source].ansible_facts.axolotl.cluster.id }}"

- name: Remove the directories that a restore has emptied
  ansible.builtin.command:
    cmd: find /var/lib/axolotl/restored -maxdepth 1 -depth -type d -empty -delete
    removes: /var/lib/axolotl/restored
  when: axolotl_plan.restored

# After a restore it alone may have the genesis, so it must be the first active replica.
- name: Start the first replica
  when: inventory_hostname == axolotl_plan.source and 'axolotl-registry' in axolotl_me.stopped
  block:
    - name: Start the registry
      ansible.builtin.systemd: {name: axolotl-registry, state: started, enabled: true, daemon_reload: true}

    - name: Wait for its join token
      ansible.builtin.wait_for:
        path: "{{ axolotl_registry_dir }}/join_token"
        timeout: "{{ axolotl_timeout }}"
        msg: The registry has not started. See `journalctl -u axolotl-registry` on {{ inventory_hostname }}.

- name: Start the other replicas
  when: inventory_hostname != axolotl_plan.source and 'axolotl-registry' in axolotl_me.stopped
  block:
    - name: Copy the authority key
      ansible.builtin.import_tasks: authority_key.yml
      vars: {axolotl_from: "{{ axolotl_plan.source }}"}
      when: not axolotl_has_signer

    - name: Start the replica
      ansible.builtin.systemd: {name: axolotl-registry, state: started, enabled: true, daemon_reload: true}
