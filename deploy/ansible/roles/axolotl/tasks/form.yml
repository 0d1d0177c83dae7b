# Starts the validator that the template names. The spares need endorsements, which name the genesis.
- name: Write the registry's CA and join token
  ansible.builtin.import_tasks: files.yml

# Nothing votes yet, so no maintenance is needed.
- name: Apply corrected settings  # noqa: command-instead-of-module
  ansible.builtin.command: systemctl try-restart axolotl-*
  when:
    - not axolotl_me.was_off
    - ansible_facts.axolotl.settings != ansible_facts.axolotl.applied or axolotl_template is changed
  changed_when: true

- name: Note the settings
  ansible.builtin.import_tasks: applied.yml

- name: Start the validator
  ansible.builtin.systemd: {name: axolotl-node@1, state: started, enabled: true}
  when: inventory_hostname == axolotl_plan.first

# The other members may start theirs days later.
- name: See whether the chain forms
  axolotl_facts:
  register: axolotl_result
  # Running out of retries would be printed as an error, so the last attempt counts as a success.
  until: axolotl_result.ansible_facts.axolotl.genesis | length > 0 or axolotl_result.attempts | default(0) >= 5
  retries: 6
  delay: 2
  when: inventory_hostname == axolotl_plan.first

- name: Say what the chain waits for
  ansible.builtin.debug:
    msg: >-
      The chain has not formed yet. Run this playbook again when every member has started its validator.
      {% if axolotl_plan.is_member %}
      `journalctl -u axolotl-node@1` on {{ axolotl_plan.first }} shows the registry's answer.
      To join a chain that runs already, set axolotl_genesis to its genesis.
      {% else %}
      Send them {{ axolotl_local.site }}/registry-ca.pem, and this line:
      axolotl_registry_url: {{ axolotl_plan.public_registry_url }}
      {% endif %}
  run_once: true
  when: axolotl_awaits_genesis
