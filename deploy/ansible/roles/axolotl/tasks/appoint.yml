# Gives all replicas the appointed authority key at once. Blocks continue, but nothing heals until they are back.
- name: Change the authority key
  when: inventory_hostname in axolotl_plan.replicas and ansible_facts.axolotl.has_registry
  vars: {axolotl_handed: /run/axolotl-appointment}
  block:
    - name: Hand over the key and its appointment
      axolotl_offline: {step: hand_over, directory: "{{ axolotl_handed }}"}

    - name: Stop the replicas
      ansible.builtin.systemd: {name: axolotl-registry, state: stopped}

    # The lease of a replica that was killed takes seconds to end.
    - name: Appoint the key in the store
      ansible.builtin.command:
        cmd: >-
          {{ axolotl_as_service }} registry store appoint --data-dir {{ axolotl_registry_dir }}
          --authority-key {{ axolotl_handed }}/authority_key --appointment {{ axolotl_handed }}/appointment
        chdir: /
      throttle: 1
      register: axolotl_result
      until: axolotl_result.rc == 0
      retries: 5
      delay: 2
      changed_when: true
  always:
    - name: Start the replicas
      ansible.builtin.systemd: {name: axolotl-registry, state: started}

    - name: Delete the key's second copy
      axolotl_write: {absent: ["{{ axolotl_handed }}"]}

- name: Wait for the new join token
  ansible.builtin.wait_for: {path: "{{ axolotl_registry_dir }}/join_token", timeout: "{{ axolotl_timeout }}"}
  when: inventory_hostname == axolotl_plan.source

- name: Fetch it, with the registry's new CA
  ansible.builtin.import_tasks: credentials.yml

- name: Give both to the services
  ansible.builtin.import_tasks: files.yml
  when: ansible_facts.axolotl.applied | length > 0
