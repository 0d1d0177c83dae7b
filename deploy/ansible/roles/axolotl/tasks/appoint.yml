# Gives all replicas the appointed authority key at once. Nodes and gateways already trust its CA.
- name: Change the authority key
  when: inventory_hostname in axolotl_plan.replicas and ansible_facts.axolotl.has_registry
  vars: {axolotl_handed: /run/axolotl-appointment}
  block:
    - name: Hand over the key and its appointment
      axolotl_offline: {step: hand_over, directory: "{{ axolotl_handed }}"}
      when: axolotl_owner | length == 0

    - name: Hand over the key that the owners have appointed
      axolotl_owner: {step: hand_over, directory: "{{ axolotl_handed }}"}
      when: axolotl_owner | length > 0

    # One replica changes the store, and the others then only their files, unless that one has died.
    - name: Appoint the key in the store
      ansible.builtin.script:
        cmd: >-
          appoint.sh {{ axolotl_handed }} {{ 0 if inventory_hostname == axolotl_plan.source else 2 }}
          {{ axolotl_as_service }} registry store appoint --data-dir {{ axolotl_registry_dir }}
      changed_when: true

- name: Wait for the new join token
  ansible.builtin.wait_for: {path: "{{ axolotl_registry_dir }}/join_token", timeout: "{{ axolotl_timeout }}"}
  when: inventory_hostname == axolotl_plan.source

- name: Fetch it, with the registry's new CA
  ansible.builtin.import_tasks: credentials.yml

- name: Give both to the services
  ansible.builtin.import_tasks: files.yml
  when: ansible_facts.axolotl.applied | length > 0
