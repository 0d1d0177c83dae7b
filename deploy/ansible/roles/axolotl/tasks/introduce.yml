# Gives an owner's nodes their keys, which the others need before any node can run.
- name: Create the keys
  ansible.builtin.include_tasks: keys.yml
  when: axolotl_me.needs_setup

- name: Read the keys
  axolotl_facts:
  when: axolotl_me.needs_setup

- name: Write the file for the founder
  axolotl_owner: {step: introduce}
  run_once: true
  when: axolotl_plan.new_chain

- name: Record the keys
  ansible.builtin.import_tasks: record.yml
  vars:
    axolotl_news: {kind: "{{ axolotl_plan.kind }}", node_keys: "{{ axolotl_keys.present | combine(axolotl_keys.obsolete) }}"}
  when: axolotl_plan.new_chain

- name: Say what the next run needs
  ansible.builtin.debug:
    msg: >-
      The nodes have their keys, and nothing runs yet.
      {% if axolotl_plan.is_member %}
      Send {{ axolotl_local.site }}/owner.txt to the founder. Set axolotl_registry_ca to the certificate that you get back,
      {% else %}
      Write the genesis template with {{ axolotl_local.site }}/owner.txt and that of each member. Set axolotl_genesis to it,
      {% endif %}
      and run this playbook again.
  run_once: true
  when: axolotl_plan.keys_only
