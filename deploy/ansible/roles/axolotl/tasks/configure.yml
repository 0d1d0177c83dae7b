# Writes a machine's files, and restarts nothing.
- name: Create the directories
  ansible.builtin.file: {path: "{{ item.0 }}", state: directory, owner: "{{ item.1 }}", group: axolotl, mode: "{{ item.2 }}"}
  loop:
    - [/etc/axolotl/site, root, "0750"]
    - [/etc/axolotl/files, root, "0750"]
    - [/var/lib/axolotl, axolotl, "0700"]
  when: axolotl_me.needs_setup

- name: Copy the secrets
  ansible.builtin.copy:
    src: "{{ axolotl_local.credentials if item == 'backup.credentials' else axolotl_local.site ~ '/' ~ item }}"
    dest: /etc/axolotl/site/{{ item }}
    owner: "{{ 'root' if item == 'site-ca.key' else 'axolotl' }}"
    mode: "0600"
  loop: "{{ axolotl_secrets + (['backup.credentials'] if axolotl_backup_credentials else []) }}"
  # The others cannot change, which the checks have confirmed.
  when: item in ['rpc_token', 'backup.credentials'] or item not in ansible_facts.axolotl.fingerprints or axolotl_me.needs_setup
  diff: false

- name: Copy the files that settings name
  ansible.builtin.copy: {src: "{{ item }}", dest: /etc/axolotl/files/, owner: axolotl, mode: "0600"}
  loop: "{{ axolotl_local.files }}"
  diff: false

- name: Issue the certificate
  ansible.builtin.import_tasks: certificate.yml

- name: Copy the genesis template
  ansible.builtin.copy:
    src: "{{ axolotl_local.genesis }}"
    dest: /etc/axolotl/genesis.json
    mode: "0644"
    validate: axolotl genesis check %s
  when: axolotl_plan.new_chain

# An empty template stands for the chain in the store.
- name: Do without a template for an existing chain
  ansible.builtin.copy: {dest: /etc/axolotl/genesis.json, content: "", mode: "0644", force: false}
  when: axolotl_me.needs_setup and not axolotl_plan.new_chain

- name: Let the registry write to the backup directory
  when: axolotl_backup_url is match('/')
  block:
    - name: Create the backup directory
      ansible.builtin.command:
        argv: [install, -d, -o, axolotl, -g, axolotl, -m, "700", "{{ axolotl_backup_url }}"]
        creates: "{{ axolotl_backup_url }}"

    - name: Require that the user axolotl can write there
      ansible.builtin.command: runuser -u axolotl -- test -w {{ axolotl_backup_url | quote }}
      changed_when: false

    - name: Create the unit's directory
      ansible.builtin.file: {path: /etc/systemd/system/axolotl-registry.service.d, state: directory, mode: "0755"}

    - name: Open the unit's sandbox
      ansible.builtin.template: {src: backup.conf.j2, dest: /etc/systemd/system/axolotl-registry.service.d/backup.conf, mode: "0644"}

- name: Write the settings
  ansible.builtin.template:
    src: settings.toml.j2
    dest: /etc/axolotl/axolotl.toml
    group: axolotl
    mode: "0640"
    # The registry's CA may not exist yet.
    validate: >-
      env CA_FILE=/etc/axolotl/site/site-ca.pem
      sh -ec 'for role in registry gateway node; do axolotl config check --role $role --config "$0"; done' %s
  diff: false

- name: Point the units to the settings
  ansible.builtin.copy: {dest: "/etc/axolotl/{{ item }}.env", content: "AXOLOTL_CONFIG=/etc/axolotl/axolotl.toml\n", mode: "0644"}
  loop: [registry, gateway]

- name: Give each node its ports
  ansible.builtin.template: {src: node.env.j2, dest: "/etc/axolotl/node-{{ item.slot }}.env", mode: "0644"}
  loop: "{{ axolotl_me.nodes }}"
  loop_control: {label: "{{ item.slot }}"}

- name: Configure etcd
  ansible.builtin.template: {src: "{{ item | basename }}.j2", dest: "{{ item }}", mode: "0644"}
  loop: [/etc/axolotl/etcd.env, /etc/systemd/system/axolotl-etcd.service]
  when: inventory_hostname in axolotl_plan.replicas
