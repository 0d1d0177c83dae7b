- name: Note the settings that the services have read
  axolotl_write:
    files: [{path: /etc/axolotl/applied, text: "{{ ansible_facts.axolotl.settings }}"}]
    absent: "{{ ['/etc/axolotl/maintenance'] if axolotl_ends_maintenance | default(false) else [] }}"
