# The stages before the rolling restart; lib/axolotl_site/rotation.py lists them all. A run continues at the recorded one.
- name: Check
  ansible.builtin.import_tasks: check.yml

- name: Complete the site directory
  ansible.builtin.import_tasks: install.yml

- name: Begin
  when: axolotl_state.stage == ''
  block:
    - name: Fetch the registry's credentials
      ansible.builtin.import_tasks: credentials.yml

    - name: Wait until the site is healthy
      ansible.builtin.import_tasks: healthy.yml

    - name: Create and save the new secrets
      axolotl_directory:
        step: begin_rotation
        backup_url: "{{ axolotl_backup_url }}"
        nodes: "{{ axolotl_all_nodes | map(attribute='peer_id') | list }}"
      run_once: true

- name: Record the stage
  ansible.builtin.import_tasks: record.yml

- name: Start a new archive
  ansible.builtin.include_tasks: rotate_archive.yml
  when: axolotl_state.stage == 'archive'

- name: Deal with the authority key
  when: axolotl_state.stage == 'authority' and axolotl_has_offline_keys and not axolotl_has_signer
  block:
    # Once its successor is signed for, the store may already have changed.
    - name: Record whether it stays
      ansible.builtin.include_tasks: record.yml
      vars:
        axolotl_news: {kept_authority_key: "{{ keep_authority_key | default(false) | bool and not axolotl_state.appointed }}"}

    - name: Appoint a new one
      ansible.builtin.include_tasks: rotate_authority.yml
      when: not axolotl_record.kept_authority_key

- name: Go on to the CA and the tokens
  ansible.builtin.include_tasks: advance.yml
  when: axolotl_state.stage == 'authority' or (axolotl_state.stage == 'overlap' and end_old_secrets | default(false) | bool)

- name: Replace the join token
  when: axolotl_state.stage == 'end' and axolotl_state.has_old_join_token and not axolotl_plan.is_member
  block:
    - name: Rotate it, and wait until this replica has it
      ansible.builtin.shell:
        cmd: |
          set -e
          old=$(sha256sum join_token)
          {{ axolotl_as_operator }} registry tokens rotate --data-dir . >/dev/null
          timeout 60 sh -c 'while [ "$(sha256sum join_token)" = "$0" ]; do sleep 1; done' "$old"
        chdir: "{{ axolotl_registry_dir }}"
      when: inventory_hostname == axolotl_plan.source
      changed_when: true

    - name: Fetch it
      ansible.builtin.import_tasks: credentials.yml

- name: Apply the stage's tokens and certificates everywhere at once
  ansible.builtin.import_tasks: files.yml

# An old admin token may have issued them.
- name: End the validator tokens that no node has used
  when: axolotl_state.stage == 'end' and inventory_hostname == axolotl_plan.source and not axolotl_plan.is_member
  block:
    - name: List them
      axolotl_await: {command: registry tokens list}
      register: axolotl_tokens

    - name: Revoke them
      ansible.builtin.command: "{{ axolotl_as_operator }} registry tokens revoke {{ item }}"
      loop: "{{ axolotl_tokens.answer.validators | default([]) | rejectattr('used_by') | map(attribute='id') | list }}"
      changed_when: true
