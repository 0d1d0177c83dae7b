# What an inventory may set; docs/production.md and docs/consortium.md explain each. Paths are relative to the inventory.
axolotl_package: ""
axolotl_genesis: ""
axolotl_validators: 4
axolotl_backup_url: ""
axolotl_backup_credentials: ""
axolotl_alert_webhook_url: ""
axolotl_node_settings: {}
axolotl_registry_settings: {}
axolotl_gateway_settings: {}
axolotl_files: []
axolotl_offline_keys: []
axolotl_owner: ""
axolotl_owner_key: ""
axolotl_registry_url: ""
axolotl_registry_ca: ""
axolotl_certificate_days: 365
axolotl_renew_days: 90
axolotl_timeout: 600
axolotl_site_dir: "{{ inventory_file | splitext | first }}.site"

# A dead connection ends the run after a minute. The inventory overrides this; the environment and ansible.cfg add to it.
ansible_ssh_extra_args: >-  # noqa: var-naming[no-role-prefix]
  {{ lookup('env', 'ANSIBLE_SSH_EXTRA_ARGS')
     or ansible_config_file and lookup('ini', 'ssh_extra_args', section='ssh_connection', file=ansible_config_file) or '' }}
  -o ServerAliveInterval=10 -o ServerAliveCountMax=6
