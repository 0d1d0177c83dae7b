# Sets axolotl_best to the plan that loses least, with its machine.
- name: Compare the backup with each machine's disks
  ansible.builtin.command: {cmd: "{{ axolotl_restore }} --dry-run", chdir: /}
  register: axolotl_result
  changed_when: false
  when: inventory_hostname in (axolotl_plan.survivors or [axolotl_plan.source])

- name: Read the plans
  ansible.builtin.set_fact:
    axolotl_option: >-
      {{ {} if axolotl_result is skipped else
         dict(axolotl_result.stdout | from_json, machine=inventory_hostname, text=axolotl_result.stderr_lines) }}

- name: Choose the last block
  ansible.builtin.set_fact:
    axolotl_best: >-
      {{ ansible_play_hosts | map('extract', hostvars, 'axolotl_option') | select | sort(attribute='timeline,height,epoch') | last }}

- name: Show the plan
  ansible.builtin.debug:
    msg: "{{ ['On ' ~ axolotl_best.machine ~ ':'] + axolotl_best.text }}"
  run_once: true

- name: Require the recorded chain
  ansible.builtin.assert:
    that: axolotl_best.genesis_hash == axolotl_plan.record.genesis_hash | default(axolotl_best.genesis_hash)
    fail_msg: This is another chain than the one in {{ axolotl_local.site }}/site.json. Check axolotl_backup_url.
    quiet: true
  run_once: true
