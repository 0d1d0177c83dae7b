# On the operator's computer.
axolotl_local:
  site: "{{ [inventory_dir, axolotl_site_dir | expanduser] | path_join }}"
  package: "{{ [inventory_dir, axolotl_package | expanduser] | path_join }}"
  genesis: "{{ [inventory_dir, axolotl_genesis | expanduser] | path_join }}"
  credentials: "{{ [inventory_dir, axolotl_backup_credentials | expanduser] | path_join }}"
  files: "{{ [inventory_dir] | product(axolotl_files | map('expanduser')) | map('path_join') | list }}"
axolotl_record: >-
  {{ lookup('file', axolotl_local.site ~ '/site.json') | from_json if (axolotl_local.site ~ '/site.json') is file else {} }}
axolotl_secrets: [site-ca.key, site-ca.pem, admin_token, read_token, node_token, rpc_token, backup.pass]

# What the filter axolotl_plan is asked for.
axolotl_wanted: >-
  {{ dict(action=axolotl_action | default('deploy'),
          retiring=axolotl_retiring | default(''),
          is_limited=groups.axolotl | difference(ansible_play_hosts + [axolotl_retiring | default('')]) | length > 0,
          validators=axolotl_validators | int,
          backup_url=axolotl_backup_url,
          package=dict(path=axolotl_local.package, checksum=axolotl_checksums.package | default('')),
          genesis=dict(path=axolotl_local.genesis, checksum=axolotl_checksums.genesis | default('')),
          missing_files=(axolotl_local.files + ([axolotl_local.credentials] if axolotl_backup_credentials else []))
                        | reject('file') | list,
          directory=axolotl_local.site,
          fingerprints=dict(axolotl_fixed | map('basename') | zip(query('file', *axolotl_fixed) | map('hash', 'sha256'))),
          settings=[axolotl_node_settings, axolotl_registry_settings, axolotl_gateway_settings] | combine | map('upper') | list,
          renews_at_once=axolotl_renew_days | int >= axolotl_certificate_days | int,
          record=axolotl_record,
          site_ca=lookup('file', axolotl_local.site ~ '/site-ca.pem') if (axolotl_local.site ~ '/site-ca.pem') is file else '',
          has_backup_password=(axolotl_local.site ~ '/backup.pass') is file) }}
# The services of all machines must agree on these, so they cannot change one machine at a time.
axolotl_fixed: >-
  {{ [axolotl_local.site] | product(['admin_token', 'read_token', 'node_token', 'backup.pass']) | map('path_join') | select('file') | list }}
axolotl_found: "{{ axolotl_inputs.results | selectattr('stat.checksum', 'defined') | selectattr('stat.size') | list }}"
axolotl_checksums: "{{ dict(axolotl_found | map(attribute='item') | zip(axolotl_found | map(attribute='stat.checksum'))) }}"

# On the machines.
axolotl_me: "{{ axolotl_plan.machines[inventory_hostname] }}"
axolotl_neighbour: "{{ groups.axolotl | reject('in', [inventory_hostname, axolotl_retiring | default('')]) | first }}"
# A certificate of the operator's own names only the public host.
axolotl_own_gateway: >-
  https://{{ axolotl_me.host if 'TLS_CERT_FILE' in axolotl_gateway_settings | map('upper') else '127.0.0.1' }}:8545
axolotl_registry_dir: /var/lib/axolotl/chain/registry
axolotl_as_operator: axolotl --config /etc/axolotl/site/axolotl.toml
axolotl_as_service: runuser -u axolotl -- axolotl --config /etc/axolotl/axolotl.toml
axolotl_etcdctl: >-
  etcdctl --cacert /etc/axolotl/site/site-ca.pem --cert /etc/axolotl/machine.pem --key /etc/axolotl/machine.key
  --endpoints https://{{ axolotl_plan.machines[axolotl_plan.source].address }}:2379
axolotl_has_consent: "{{ old_site_is_off | default(false) | bool and accept_data_loss | default(false) | bool }}"
