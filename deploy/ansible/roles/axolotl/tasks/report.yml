- name: Verify
  ansible.builtin.import_tasks: healthy.yml

# A dead machine keeps its keys when it is retired.
- name: Require that no other machine runs a replica
  ansible.builtin.assert:
    that: item.url | urlsplit('hostname') in axolotl_plan.machines.values() | map(attribute='address')
    fail_msg: The replica at {{ item.url }} is not in the inventory. Switch its machine off, and wipe it.
    quiet: true
  loop: "{{ (axolotl_status.stdout | from_json).replicas }}"
  run_once: true

- name: Wait for the backup
  ansible.builtin.command: "{{ axolotl_as_operator }} status --json"
  register: axolotl_result
  until: >-
    axolotl_result.rc == 0 and
    (axolotl_result.stdout | from_json).archive.height | default(0, true) >= [(axolotl_status.stdout | from_json).height, 1] | max
  retries: "{{ axolotl_timeout | int // 2 }}"
  delay: 2
  changed_when: false
  run_once: true
  when: axolotl_backup_url | length > 0

- name: Show the site
  ansible.builtin.debug:
    msg: "{{ lookup('template', 'report.j2').splitlines() }}"
  run_once: true
