# promtool test rules rules.test.yml: each alert fires for its cause, and is silent before it.
rule_files: [rules.yml]
evaluation_interval: 15s
tests:
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_voting_validators{instance="registry:9090", job="axolotl-registry"}'
        values: '4x8 3x20'
      - series: 'axolotl_registry_quorum_validators{instance="registry:9090", job="axolotl-registry"}'
        values: '3x40'
      - series: 'axolotl_registry_validators{instance="registry:9090", job="axolotl-registry"}'
        values: '4x40'
    alert_rule_test:
      - eval_time: 2m
        alertname: AxolotlNoFailureTolerated
        exp_alerts: []
      - eval_time: 5m
        alertname: AxolotlNoFailureTolerated
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              severity: warning
            exp_annotations:
              summary: One more failure halts the chain
              description: '3 validators are voting, exactly the quorum'
              runbook: docs/runbooks.md#axolotlnofailuretolerated
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_voting_validators{instance="registry:9090", job="axolotl-registry"}'
        values: '4x8 2x20'
      - series: 'axolotl_registry_quorum_validators{instance="registry:9090", job="axolotl-registry"}'
        values: '3x40'
      - series: 'axolotl_registry_validators{instance="registry:9090", job="axolotl-registry"}'
        values: '4x40'
    alert_rule_test:
      - eval_time: 2m
        alertname: AxolotlQuorumLost
        exp_alerts: []
      - eval_time: 5m
        alertname: AxolotlQuorumLost
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              severity: critical
            exp_annotations:
              summary: Quorum lost, no block can be finalised
              description: '2 validators are voting, too few for a quorum'
              runbook: docs/runbooks.md#axolotlquorumlost
  - interval: 15s
    input_series:
      - series: 'axolotl_work_waiting_seconds{instance="node1:8080", job="axolotl-node", node="node1"}'
        values: '0x12 0+15x20'
      - series: 'axolotl_height{instance="node1:8080", job="axolotl-node", node="node1"}'
        values: '1+1x12 13x40'
    alert_rule_test:
      - eval_time: 3m
        alertname: AxolotlChainHalted
        exp_alerts: []
      - eval_time: 6m
        alertname: AxolotlChainHalted
        exp_alerts:
          - exp_labels:
              severity: critical
            exp_annotations:
              summary: No new blocks are finalised
              description: 'axolotl status names the cause'
              runbook: docs/runbooks.md#axolotlchainhalted
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_nodes{instance="registry:9090", job="axolotl-registry", state="failed"}'
        values: '0x8 1x20'
    alert_rule_test:
      - eval_time: 3m
        alertname: AxolotlNodeNotReplaced
        exp_alerts: []
      - eval_time: 5m
        alertname: AxolotlNodeNotReplaced
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              severity: warning
              state: failed
            exp_annotations:
              summary: A failed node was not replaced within a minute
              description: 'Failed nodes: 1'
              runbook: docs/runbooks.md#axolotlnodenotreplaced
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_restarts_total{instance="registry:9090", job="axolotl-registry"}'
        values: '0x20 0+1x4 4x80'
    alert_rule_test:
      - eval_time: 5m
        alertname: AxolotlCrashLoop
        exp_alerts: []
      - eval_time: 8m
        alertname: AxolotlCrashLoop
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              severity: warning
            exp_annotations:
              summary: Nodes are crash looping
              description: '4 restarts within 10 minutes'
              runbook: docs/runbooks.md#axolotlcrashloop
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_warnings{code="cut_off", instance="registry:9090", job="axolotl-registry"}'
        values: '_x8 1x20'
      - series: 'axolotl_registry_warnings{code="open_registration", instance="registry:9090", job="axolotl-registry"}'
        values: '1x40'
    alert_rule_test:
      - eval_time: 2m
        alertname: AxolotlRegistryFenced
        exp_alerts: []
      - eval_time: 5m
        alertname: AxolotlRegistryFenced
        exp_alerts:
          - exp_labels:
              code: cut_off
              instance: 'registry:9090'
              job: axolotl-registry
              severity: critical
            exp_annotations:
              summary: The registry is fenced and takes no action
              description: 'cut_off: see GET /status for details'
              runbook: docs/runbooks.md#axolotlregistryfenced
  - interval: 15s
    input_series:
      - series: 'up{instance="registry:9090", job="axolotl-registry"}'
        values: '1x8 0x30'
    alert_rule_test:
      - eval_time: 3m
        alertname: AxolotlRegistryDown
        exp_alerts: []
      - eval_time: 5m
        alertname: AxolotlRegistryDown
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              severity: critical
            exp_annotations:
              summary: The registry is down
              description: 'registry:9090 is not responding'
              runbook: docs/runbooks.md#axolotlregistrydown
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_runtime_answers{instance="registry:9090", job="axolotl-registry"}'
        values: '1x8 0x30'
    alert_rule_test:
      - eval_time: 2m
        alertname: AxolotlRuntimeUnreachable
        exp_alerts: []
      - eval_time: 5m
        alertname: AxolotlRuntimeUnreachable
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              severity: critical
            exp_annotations:
              summary: The registry cannot start or replace nodes
              description: 'The runtime (processes or the Docker engine) is not responding'
              runbook: docs/runbooks.md#axolotlruntimeunreachable
  - interval: 1m
    input_series:
      - series: 'axolotl_data_free_bytes{instance="node1:8080", job="axolotl-node", node="node1"}'
        values: '100000000000-100000000x300'
    alert_rule_test:
      - eval_time: 1m
        alertname: AxolotlDiskFullWithinADay
        exp_alerts: []
      - eval_time: 4h
        alertname: AxolotlDiskFullWithinADay
        exp_alerts:
          - exp_labels:
              instance: 'node1:8080'
              job: axolotl-node
              node: node1
              severity: warning
            exp_annotations:
              summary: A disk is predicted to fill up within a day
              description: 'node1 is running out of disk space'
              runbook: docs/runbooks.md#axolotldiskfullwithinaday
  - interval: 1m
    input_series:
      - series: 'axolotl_registry_disk_full_in_seconds{instance="registry:9090", job="axolotl-registry", node="node1"}'
        values: '691200x60 302400x60'
    alert_rule_test:
      - eval_time: 80m
        alertname: AxolotlDiskFullWithinAWeek
        exp_alerts: []
      - eval_time: 100m
        alertname: AxolotlDiskFullWithinAWeek
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              node: node1
              severity: warning
            exp_annotations:
              summary: A disk is predicted to fill up within a week
              description: 'node1 has disk space for 3.5 days'
              runbook: docs/runbooks.md#axolotldiskfullwithinaweek
  - interval: 15s
    input_series:
      - series: 'axolotl_consensus_future_proposals_total{instance="node1:8080", job="axolotl-node", node="node1"}'
        values: '0x12 1x40'
    alert_rule_test:
      - eval_time: 2m
        alertname: AxolotlClockSkew
        exp_alerts: []
      - eval_time: 5m
        alertname: AxolotlClockSkew
        exp_alerts:
          - exp_labels:
              instance: 'node1:8080'
              job: axolotl-node
              node: node1
              severity: warning
            exp_annotations:
              summary: Clocks of validators differ by more than 15 s
              description: 'node1 received proposals with timestamps in the future'
              runbook: docs/runbooks.md#axolotlclockskew
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_nodes{instance="registry:9090", job="axolotl-registry", state="syncing"}'
        values: '0x4 1x100'
    alert_rule_test:
      - eval_time: 10m
        alertname: AxolotlJoinStuck
        exp_alerts: []
      - eval_time: 20m
        alertname: AxolotlJoinStuck
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              severity: warning
              state: syncing
            exp_annotations:
              summary: A node is not catching up
              description: 'Nodes that are syncing: 1'
              runbook: docs/runbooks.md#axolotljoinstuck
  - interval: 15s
    input_series:
      - series: 'axolotl_misbehaving_validators{instance="node1:8080", job="axolotl-node", node="node1"}'
        values: '0x8 1x20'
    alert_rule_test:
      - eval_time: 1m
        alertname: AxolotlMisbehavingValidator
        exp_alerts: []
      - eval_time: 5m
        alertname: AxolotlMisbehavingValidator
        exp_alerts:
          - exp_labels:
              severity: critical
            exp_annotations:
              summary: A validator signed conflicting messages
              description: 'Equivocating validators: 1'
              runbook: docs/runbooks.md#axolotlmisbehavingvalidator
  - interval: 15s
    input_series:
      - series: 'axolotl_pool_refused_total{instance="node1:8080", job="axolotl-node", node="node1", reason="full"}'
        values: '0x8 0+15x80'
      - series: 'axolotl_pool_refused_total{instance="node1:8080", job="axolotl-node", node="node1", reason="already_known"}'
        values: '0+15x80'
    alert_rule_test:
      - eval_time: 1m
        alertname: AxolotlPoolFull
        exp_alerts: []
      - eval_time: 10m
        alertname: AxolotlPoolFull
        exp_alerts:
          - exp_labels:
              instance: 'node1:8080'
              job: axolotl-node
              node: node1
              reason: full
              severity: warning
            exp_annotations:
              summary: Transactions are rejected because the pool is full
              description: 'node1 rejects 1 transactions per second'
              runbook: docs/runbooks.md#axolotlpoolfull
  - interval: 15s
    input_series:
      # The clock of these tests begins at 0: renewal is due after 200 s.
      - series: 'axolotl_certificate_expiry_timestamp_seconds{instance="node1:8080", job="axolotl-node", node="node1"}'
        values: '605000x40'
      - series: 'axolotl_certificate_renewal_timestamp_seconds{instance="node1:8080", job="axolotl-node", node="node1"}'
        values: '200x40'
    alert_rule_test:
      - eval_time: 2m
        alertname: AxolotlCertificateExpiresSoon
        exp_alerts: []
      - eval_time: 5m
        alertname: AxolotlCertificateExpiresSoon
        exp_alerts:
          - exp_labels:
              instance: 'node1:8080'
              job: axolotl-node
              node: node1
              severity: warning
            exp_annotations:
              summary: A certificate is due for renewal
              description: 'node1:8080: 6d 23h 58m 20s left'
              runbook: docs/runbooks.md#axolotlcertificateexpiressoon
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_upgrade{instance="registry:9090", job="axolotl-registry", phase="halted"}'
        values: '0x12 1x20'
    alert_rule_test:
      - eval_time: 2m
        alertname: AxolotlUpgradeHalted
        exp_alerts: []
      - eval_time: 5m
        alertname: AxolotlUpgradeHalted
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              phase: halted
              severity: warning
            exp_annotations:
              summary: An upgrade can neither continue nor roll back
              description: 'registry:9090: axolotl upgrade status names the node'
              runbook: docs/runbooks.md#axolotlupgradehalted
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_ready_spares{instance="registry:9090", job="axolotl-registry"}'
        values: '2x12 1x88'
      - series: 'axolotl_registry_target_spares{instance="registry:9090", job="axolotl-registry"}'
        values: '2x100'
    alert_rule_test:
      - eval_time: 15m
        alertname: AxolotlSparesMissing
        exp_alerts: []
      - eval_time: 20m
        alertname: AxolotlSparesMissing
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              severity: warning
            exp_annotations:
              summary: Fewer spares are ready than desired
              description: 'Ready spares: 1'
              runbook: docs/runbooks.md#axolotlsparesmissing
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_observers{instance="registry:9090", job="axolotl-registry"}'
        values: '1x80'
      - series: 'axolotl_registry_target_observers{instance="registry:9090", job="axolotl-registry"}'
        values: '1x12 2x68'
    alert_rule_test:
      - eval_time: 5m
        alertname: AxolotlObserversMissing
        exp_alerts: []
      - eval_time: 15m
        alertname: AxolotlObserversMissing
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              severity: warning
            exp_annotations:
              summary: Fewer observers are running than desired
              description: '1 observers are healthy'
              runbook: docs/runbooks.md#axolotlobserversmissing
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_warnings{instance="registry:9090", job="axolotl-registry", code="cannot_heal"}'
        values: '_x12 1x20'
    alert_rule_test:
      - eval_time: 3m
        alertname: AxolotlCannotHeal
        exp_alerts: []
      - eval_time: 5m
        alertname: AxolotlCannotHeal
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              code: cannot_heal
              severity: critical
            exp_annotations:
              summary: The registry cannot start a node
              description: 'registry:9090: GET /status shows the runtime error'
              runbook: docs/runbooks.md#axolotlcannotheal
  - interval: 1m
    input_series:
      - series: 'axolotl_registry_warnings{instance="registry:9090", job="axolotl-registry", code="backup_overdue"}'
        values: '_x3 1x15 stale'
    alert_rule_test:
      - eval_time: 10m
        alertname: AxolotlBackupOverdue
        exp_alerts: []
      - eval_time: 15m
        alertname: AxolotlBackupOverdue
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              code: backup_overdue
              severity: warning
            exp_annotations:
              summary: No backup is younger than BACKUP_MAX_AGE
              description: 'registry:9090: axolotl status shows the age of the last backup'
              runbook: docs/runbooks.md#axolotlbackupoverdue
      - eval_time: 21m
        alertname: AxolotlBackupOverdue
        exp_alerts: []
  - interval: 1m
    input_series:
      - series: 'axolotl_registry_warnings{instance="registry:9090", job="axolotl-registry", code="backup_failed"}'
        values: '_x3 1x15 stale'
    alert_rule_test:
      - eval_time: 10m
        alertname: AxolotlBackupFailed
        exp_alerts: []
      - eval_time: 15m
        alertname: AxolotlBackupFailed
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              code: backup_failed
              severity: warning
            exp_annotations:
              summary: The last backup failed
              description: 'registry:9090: axolotl status shows the cause'
              runbook: docs/runbooks.md#axolotlbackupfailed
      - eval_time: 21m
        alertname: AxolotlBackupFailed
        exp_alerts: []
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_warnings{instance="registry:9090", job="axolotl-registry", code="data_lost"}'
        values: '_x12 1x20'
    alert_rule_test:
      - eval_time: 2m
        alertname: AxolotlDataLost
        exp_alerts: []
      - eval_time: 3m
        alertname: AxolotlDataLost
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              code: data_lost
              severity: critical
            exp_annotations:
              summary: The data directory of a running node is gone
              description: 'registry:9090: do not restart that node; GET /status names it'
              runbook: docs/runbooks.md#axolotldatalost
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_warnings{instance="registry:9090", job="axolotl-registry", code="orphaned_data"}'
        values: '_x12 1x20'
    alert_rule_test:
      - eval_time: 3m
        alertname: AxolotlOrphanedData
        exp_alerts: []
      - eval_time: 5m
        alertname: AxolotlOrphanedData
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              code: orphaned_data
              severity: critical
            exp_annotations:
              summary: The registry has no record of its nodes' chain
              description: 'registry:9090: restore the registry, adopt the chain, or wipe it'
              runbook: docs/runbooks.md#axolotlorphaneddata
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_store_available{instance="registry:9090", job="axolotl-registry"}'
        values: '1x11 0x20'
      - series: 'axolotl_registry_warnings{instance="registry:9090", job="axolotl-registry", code="no_standby"}'
        values: '1x32'
    alert_rule_test:
      - eval_time: 3m
        alertname: AxolotlStoreUnavailable
        exp_alerts: []
      - eval_time: 4m
        alertname: AxolotlStoreUnavailable
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              severity: critical
            exp_annotations:
              summary: A registry replica cannot use etcd
              description: 'registry:9090 cannot heal the chain'
              runbook: docs/runbooks.md#axolotlstoreunavailable
      - eval_time: 1m
        alertname: AxolotlNoStandbyRegistry
        exp_alerts: []
      - eval_time: 6m
        alertname: AxolotlNoStandbyRegistry
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              code: no_standby
              severity: warning
            exp_annotations:
              summary: The registry has no standby
              description: 'registry:9090 is the only replica'
              runbook: docs/runbooks.md#axolotlnostandbyregistry
  - interval: 1m
    input_series:
      - series: 'axolotl_registry_healing_blocked{code="shut_down"}'
        values: 1x10
    alert_rule_test:
      - eval_time: 30s
        alertname: AxolotlHealingBlocked
        exp_alerts: []
      - eval_time: 6m
        alertname: AxolotlHealingBlocked
        exp_alerts:
          - exp_labels:
              code: shut_down
              severity: critical
            exp_annotations:
              summary: Healing is off, or waits for a person
              description: 'shut_down: axolotl status shows the cause'
              runbook: docs/runbooks.md#axolotlhealingblocked
  - interval: 1m
    input_series:
      - series: 'axolotl_registry_warnings{code="zone_at_risk"}'
        values: 1x10
    alert_rule_test:
      - eval_time: 30s
        alertname: AxolotlZoneAtRisk
        exp_alerts: []
      - eval_time: 6m
        alertname: AxolotlZoneAtRisk
        exp_alerts:
          - exp_labels:
              code: zone_at_risk
              severity: warning
            exp_annotations:
              summary: The loss of one zone would need an operator
              description: 'zone_at_risk: axolotl status shows the cause'
              runbook: docs/runbooks.md#axolotlzoneatrisk
  - interval: 1m
    input_series:
      - series: 'axolotl_registry_warnings{code="store_degraded"}'
        values: 1x10
    alert_rule_test:
      - eval_time: 30s
        alertname: AxolotlStoreDegraded
        exp_alerts: []
      - eval_time: 6m
        alertname: AxolotlStoreDegraded
        exp_alerts:
          - exp_labels:
              code: store_degraded
              severity: warning
            exp_annotations:
              summary: An etcd member is down
              description: 'store_degraded: axolotl status shows the cause'
              runbook: docs/runbooks.md#axolotlstoredegraded
  - interval: 1m
    input_series:
      - series: 'axolotl_registry_warnings{instance="registry:9090", job="axolotl-registry", code="backup_lagging"}'
        values: '_x3 1x5 stale'
    alert_rule_test:
      - eval_time: 3m
        alertname: AxolotlBackupLagging
        exp_alerts: []
      - eval_time: 5m
        alertname: AxolotlBackupLagging
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              code: backup_lagging
              severity: warning
            exp_annotations:
              summary: The continuous backup is behind or failing
              description: 'registry:9090: axolotl status shows the last archived block and the cause'
              runbook: docs/runbooks.md#axolotlbackuplagging
      - eval_time: 11m
        alertname: AxolotlBackupLagging
        exp_alerts: []
  - interval: 1m
    input_series:
      - series: 'axolotl_rpc_token_file_valid{instance="gateway:8545", job="axolotl-gateway"}'
        values: '1x2 0x5 1x5'
    alert_rule_test:
      - eval_time: 3m
        alertname: AxolotlTokenFileInvalid
        exp_alerts: []
      - eval_time: 5m
        alertname: AxolotlTokenFileInvalid
        exp_alerts:
          - exp_labels:
              instance: 'gateway:8545'
              job: axolotl-gateway
              severity: warning
            exp_annotations:
              summary: A token file is unreadable, empty or has an invalid line
              description: 'gateway:8545: the process would refuse to start again; its log names the fault'
              runbook: docs/runbooks.md#axolotltokenfileinvalid
      - eval_time: 11m
        alertname: AxolotlTokenFileInvalid
        exp_alerts: []
  # A zone is under maintenance. After 20 minutes, one more of everything fails elsewhere.
  - interval: 1m
    input_series:
      - series: 'axolotl_registry_validators{instance="m1", job="axolotl-registry"}'
        values: '4x20 7x20'
      - series: 'axolotl_registry_voting_validators{instance="m1", job="axolotl-registry"}'
        values: '3x20 5x20'
      - series: 'axolotl_registry_quorum_validators{instance="m1", job="axolotl-registry"}'
        values: '3x20 5x20'
      - series: 'axolotl_registry_ready_spares{instance="m1", job="axolotl-registry"}'
        values: '1x20 0x20'
      - series: 'axolotl_registry_target_spares{instance="m1", job="axolotl-registry"}'
        values: '2x41'
      - series: 'axolotl_registry_observers{instance="m1", job="axolotl-registry"}'
        values: '1x20 0x20'
      - series: 'axolotl_registry_target_observers{instance="m1", job="axolotl-registry"}'
        values: '2x41'
      - series: 'axolotl_registry_nodes{state="failed", instance="m1", job="axolotl-registry"}'
        values: '3x20 6x20'
      - series: 'axolotl_registry_maintenance_nodes{kind="validator", instance="m1", job="axolotl-registry"}'
        values: '1x41'
      - series: 'axolotl_registry_maintenance_nodes{kind="spare", instance="m1", job="axolotl-registry"}'
        values: '1x41'
      - series: 'axolotl_registry_maintenance_nodes{kind="observer", instance="m1", job="axolotl-registry"}'
        values: '1x41'
      - series: 'axolotl_registry_maintenance_nodes{kind="failed", instance="m1", job="axolotl-registry"}'
        values: '3x41'
      - series: 'up{instance="m2", job="axolotl-registry"}'
        values: '1x20 0x20'
      - series: 'up{instance="m3", job="axolotl-registry"}'
        values: '0x41'
    promql_expr_test:
      - expr: ALERTS
        eval_time: 19m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - labels: '{alertname="AxolotlNoFailureTolerated"}'
            value: 1
          - labels: '{alertname="AxolotlNodeNotReplaced"}'
            value: 1
          - labels: '{alertname="AxolotlSparesMissing"}'
            value: 1
          - labels: '{alertname="AxolotlObserversMissing"}'
            value: 1
          - labels: '{alertname="AxolotlRegistryDown"}'
            value: 2
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_warnings{code="maintenance_expired"}'
        values: '_x8 1x20'
    alert_rule_test:
      - eval_time: 1m
        alertname: AxolotlMaintenanceExpired
        exp_alerts: []
      - eval_time: 3m
        alertname: AxolotlMaintenanceExpired
        exp_alerts:
          - exp_labels:
              code: maintenance_expired
              severity: warning
            exp_annotations:
              summary: The maintenance of a zone has expired
              description: 'maintenance_expired: axolotl status names the zone'
              runbook: docs/runbooks.md#axolotlmaintenanceexpired
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_warnings{instance="registry:9090", job="axolotl-registry", code="blocks_repaired"}'
        values: '_x12 1x20'
    alert_rule_test:
      - eval_time: 2m
        alertname: AxolotlDiskDamaged
        exp_alerts: []
      - eval_time: 3m
        alertname: AxolotlDiskDamaged
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              code: blocks_repaired
              severity: warning
            exp_annotations:
              summary: A disk has lost or altered data
              description: 'registry:9090: axolotl status explains blocks_repaired'
              runbook: docs/runbooks.md#axolotldiskdamaged
  - interval: 15s
    input_series:
      - series: 'axolotl_registry_warnings{instance="registry:9090", job="axolotl-registry", code="head_in_future"}'
        values: '_x12 1x20'
    alert_rule_test:
      - eval_time: 2m
        alertname: AxolotlHeadInFuture
        exp_alerts: []
      - eval_time: 3m
        alertname: AxolotlHeadInFuture
        exp_alerts:
          - exp_labels:
              instance: 'registry:9090'
              job: axolotl-registry
              code: head_in_future
              severity: warning
            exp_annotations:
              summary: The timestamp of the last block lies in the future
              description: 'registry:9090: axolotl status explains head_in_future'
              runbook: docs/runbooks.md#axolotlheadinfuture
