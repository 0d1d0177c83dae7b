- name: Save the registry's CA and join token, and the operator's settings
  axolotl_directory:
    step: meet_registry
    directory: "{{ axolotl_registry_dir }}"
    settings: "{{ lookup('template', 'operator.toml.j2', template_vars={'axolotl_by': 'host'}) }}"
  delegate_to: "{{ axolotl_plan.source }}"
  run_once: true
  no_log: true
  when: not axolotl_plan.is_member

- name: Save a member's CA and settings
  axolotl_directory:
    step: serve_clients
    settings: "{{ lookup('template', 'operator.toml.j2', template_vars={'axolotl_by': 'host'}) }}"
  run_once: true
  when: axolotl_plan.is_member
