# Adds axolotl_news to site.json.
- name: Write the record beside the inventory
  axolotl_directory: {step: record, record: "{{ axolotl_plan.record | combine(axolotl_record, axolotl_news) }}"}
  run_once: true
  when: axolotl_news is defined

- name: Copy the record to the machines
  axolotl_write:
    files: [{path: /etc/axolotl/site/site.json, text: "{{ axolotl_record | to_nice_json }}"}]
