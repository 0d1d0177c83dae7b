# Adds axolotl_news to site.json.
- name: Write the record beside the inventory
  ansible.builtin.copy:
    dest: "{{ axolotl_local.site }}/site.json"
    content: "{{ axolotl_plan.record | combine(axolotl_record, axolotl_news) | to_nice_json }}"
    mode: "0600"
  delegate_to: localhost
  become: false
  run_once: true

- name: Copy the record to the machines
  ansible.builtin.copy: {src: "{{ axolotl_local.site }}/site.json", dest: /etc/axolotl/site/site.json, mode: "0644"}
