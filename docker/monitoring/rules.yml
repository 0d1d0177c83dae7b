# Alerts for an Axolotl network. docs/runbooks.md has a section for each; rules.test.yml shows when each fires.
# An `unless` leaves out what a zone under maintenance accounts for.
groups:
  - name: axolotl
    rules:
      - alert: AxolotlNoFailureTolerated
        expr: >-
          axolotl_registry_voting_validators == axolotl_registry_quorum_validators
          and axolotl_registry_validators > axolotl_registry_quorum_validators
          unless axolotl_registry_validators - axolotl_registry_voting_validators
          <= ignoring(kind) axolotl_registry_maintenance_nodes{kind="validator"}
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: One more failure halts the chain
          description: "{{ $value }} validators are voting, exactly the quorum"
          runbook: docs/runbooks.md#axolotlnofailuretolerated
      - alert: AxolotlQuorumLost
        expr: >-
          axolotl_registry_voting_validators < axolotl_registry_quorum_validators and axolotl_registry_validators > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: Quorum lost, no block can be finalised
          description: "{{ $value }} validators are voting, too few for a quorum"
          runbook: docs/runbooks.md#axolotlquorumlost
      - alert: AxolotlChainHalted
        expr: >-
          max(axolotl_registry_halted) == 1
          or (max(axolotl_work_waiting_seconds) > 30 and max(axolotl_height) == max(axolotl_height offset 1m))
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: No new blocks are finalised
          description: "axolotl status names the cause"
          runbook: docs/runbooks.md#axolotlchainhalted
      - alert: AxolotlNodeNotReplaced
        expr: >-
          axolotl_registry_nodes{state="failed"} > 0
          unless ignoring(state) axolotl_registry_nodes{state="failed"}
          <= ignoring(state, kind) axolotl_registry_maintenance_nodes{kind="failed"}
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A failed node was not replaced within a minute
          description: "Failed nodes: {{ $value }}"
          runbook: docs/runbooks.md#axolotlnodenotreplaced
      - alert: AxolotlCrashLoop
        expr: >-
          increase(axolotl_registry_restarts_total[10m]) >= 3
        labels:
          severity: warning
        annotations:
          summary: Nodes are crash looping
          description: "{{ $value | humanize }} restarts within 10 minutes"
          runbook: docs/runbooks.md#axolotlcrashloop
      - alert: AxolotlRegistryFenced
        expr: >-
          axolotl_registry_warnings{code=~"cut_off|refused|old_store|foreign_genesis|old_copy|forked"} == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The registry is fenced and takes no action
          description: "{{ $labels.code }}: see GET /status for details"
          runbook: docs/runbooks.md#axolotlregistryfenced
      - alert: AxolotlRegistryDown
        expr: >-
          up{job="axolotl-registry"} == 0
          unless on(job) (count by (job) (up{job="axolotl-registry"} == 0) == 1 and on(job) axolotl_registry_maintenance_nodes)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The registry is down
          description: "{{ $labels.instance }} is not responding"
          runbook: docs/runbooks.md#axolotlregistrydown
      - alert: AxolotlStoreUnavailable
        expr: >-
          axolotl_registry_store_available == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: A registry replica cannot use etcd
          description: "{{ $labels.instance }} cannot heal the chain"
          runbook: docs/runbooks.md#axolotlstoreunavailable
      - alert: AxolotlNoStandbyRegistry
        expr: >-
          axolotl_registry_warnings{code="no_standby"} == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The registry has no standby
          description: "{{ $labels.instance }} is the only replica"
          runbook: docs/runbooks.md#axolotlnostandbyregistry
      - alert: AxolotlRuntimeUnreachable
        expr: >-
          axolotl_registry_runtime_answers == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The registry cannot start or replace nodes
          description: "The runtime (processes or the Docker engine) is not responding"
          runbook: docs/runbooks.md#axolotlruntimeunreachable
      - alert: AxolotlHealingBlocked
        expr: >-
          axolotl_registry_healing_blocked == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Healing is off, or waits for a person
          description: "{{ $labels.code }}: axolotl status shows the cause"
          runbook: docs/runbooks.md#axolotlhealingblocked
      - alert: AxolotlZoneAtRisk
        expr: >-
          axolotl_registry_warnings{code="zone_at_risk"} == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The loss of one zone would need an operator
          description: "{{ $labels.code }}: axolotl status shows the cause"
          runbook: docs/runbooks.md#axolotlzoneatrisk
      - alert: AxolotlMaintenanceExpired
        expr: >-
          axolotl_registry_warnings{code="maintenance_expired"} == 1
        labels:
          severity: warning
        annotations:
          summary: The maintenance of a zone has expired
          description: "{{ $labels.code }}: axolotl status names the zone"
          runbook: docs/runbooks.md#axolotlmaintenanceexpired
      - alert: AxolotlStoreDegraded
        expr: >-
          axolotl_registry_warnings{code="store_degraded"} == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: An etcd member is down
          description: "{{ $labels.code }}: axolotl status shows the cause"
          runbook: docs/runbooks.md#axolotlstoredegraded
      - alert: AxolotlCannotHeal
        expr: >-
          axolotl_registry_warnings{code="cannot_heal"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The registry cannot start a node
          description: "{{ $labels.instance }}: GET /status shows the runtime error"
          runbook: docs/runbooks.md#axolotlcannotheal
      - alert: AxolotlDataLost
        expr: >-
          axolotl_registry_warnings{code="data_lost"} == 1
        labels:
          severity: critical
        annotations:
          summary: The data directory of a running node is gone
          description: "{{ $labels.instance }}: do not restart that node; GET /status names it"
          runbook: docs/runbooks.md#axolotldatalost
      - alert: AxolotlDiskDamaged
        expr: >-
          axolotl_registry_warnings{code=~"blocks_damaged|blocks_repaired|store_lost_writes|conflicting_blocks"} == 1
        labels:
          severity: warning
        annotations:
          summary: A disk has lost or altered data
          description: "{{ $labels.instance }}: axolotl status explains {{ $labels.code }}"
          runbook: docs/runbooks.md#axolotldiskdamaged
      - alert: AxolotlHeadInFuture
        expr: >-
          axolotl_registry_warnings{code="head_in_future"} == 1
        labels:
          severity: warning
        annotations:
          summary: The timestamp of the last block lies in the future
          description: "{{ $labels.instance }}: axolotl status explains {{ $labels.code }}"
          runbook: docs/runbooks.md#axolotlheadinfuture
      - alert: AxolotlOrphanedData
        expr: >-
          axolotl_registry_warnings{code="orphaned_data"} == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The registry has no record of its nodes' chain
          description: "{{ $labels.instance }}: restore the registry, adopt the chain, or wipe it"
          runbook: docs/runbooks.md#axolotlorphaneddata
      - alert: AxolotlDiskFullWithinADay
        expr: >-
          predict_linear(axolotl_data_free_bytes[2h], 86400) < 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: A disk is predicted to fill up within a day
          description: "{{ $labels.node }} is running out of disk space"
          runbook: docs/runbooks.md#axolotldiskfullwithinaday
      - alert: AxolotlDiskFullWithinAWeek
        expr: >-
          axolotl_registry_disk_full_in_seconds / 86400 < 7
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: A disk is predicted to fill up within a week
          description: '{{ $labels.node }} has disk space for {{ $value | printf "%.1f" }} days'
          runbook: docs/runbooks.md#axolotldiskfullwithinaweek
      - alert: AxolotlBackupOverdue
        expr: >-
          axolotl_registry_warnings{code="backup_overdue"} == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: No backup is younger than BACKUP_MAX_AGE
          description: "{{ $labels.instance }}: axolotl status shows the age of the last backup"
          runbook: docs/runbooks.md#axolotlbackupoverdue
      - alert: AxolotlBackupFailed
        expr: >-
          axolotl_registry_warnings{code="backup_failed"} == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The last backup failed
          description: "{{ $labels.instance }}: axolotl status shows the cause"
          runbook: docs/runbooks.md#axolotlbackupfailed
      - alert: AxolotlBackupLagging
        expr: >-
          axolotl_registry_warnings{code="backup_lagging"} == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The continuous backup is behind or failing
          description: "{{ $labels.instance }}: axolotl status shows the last archived block and the cause"
          runbook: docs/runbooks.md#axolotlbackuplagging
      - alert: AxolotlTokenFileInvalid
        expr: >-
          axolotl_rpc_token_file_valid == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A token file is unreadable, empty or has an invalid line
          description: "{{ $labels.instance }}: the process would refuse to start again; its log names the fault"
          runbook: docs/runbooks.md#axolotltokenfileinvalid
      - alert: AxolotlClockSkew
        expr: >-
          increase(axolotl_consensus_future_proposals_total[5m]) > 0
        labels:
          severity: warning
        annotations:
          summary: Clocks of validators differ by more than 15 s
          description: "{{ $labels.node }} received proposals with timestamps in the future"
          runbook: docs/runbooks.md#axolotlclockskew
      - alert: AxolotlJoinStuck
        expr: >-
          axolotl_registry_nodes{state=~"starting|syncing"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A node is not catching up
          description: "Nodes that are {{ $labels.state }}: {{ $value }}"
          runbook: docs/runbooks.md#axolotljoinstuck
      - alert: AxolotlMisbehavingValidator
        expr: >-
          max(axolotl_misbehaving_validators) > 0
        labels:
          severity: critical
        annotations:
          summary: A validator signed conflicting messages
          description: "Equivocating validators: {{ $value }}"
          runbook: docs/runbooks.md#axolotlmisbehavingvalidator
      - alert: AxolotlUpgradeHalted
        expr: >-
          axolotl_registry_upgrade{phase="halted"} == 1
        labels:
          severity: warning
        annotations:
          summary: An upgrade can neither continue nor roll back
          description: "{{ $labels.instance }}: axolotl upgrade status names the node"
          runbook: docs/runbooks.md#axolotlupgradehalted
      - alert: AxolotlSparesMissing
        expr: >-
          axolotl_registry_ready_spares < axolotl_registry_target_spares
          unless axolotl_registry_target_spares - axolotl_registry_ready_spares
          <= ignoring(kind) axolotl_registry_maintenance_nodes{kind="spare"}
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Fewer spares are ready than desired
          description: "Ready spares: {{ $value }}"
          runbook: docs/runbooks.md#axolotlsparesmissing
      - alert: AxolotlObserversMissing
        expr: >-
          axolotl_registry_observers < axolotl_registry_target_observers
          unless axolotl_registry_target_observers - axolotl_registry_observers
          <= ignoring(kind) axolotl_registry_maintenance_nodes{kind="observer"}
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Fewer observers are running than desired
          description: "{{ $value }} observers are healthy"
          runbook: docs/runbooks.md#axolotlobserversmissing
      - alert: AxolotlCertificateExpiresSoon
        expr: >-
          (axolotl_certificate_expiry_timestamp_seconds - time() < 30 * 86400)
          unless axolotl_certificate_renewal_timestamp_seconds > time()
        labels:
          severity: warning
        annotations:
          summary: A certificate is due for renewal
          description: "{{ $labels.instance }}: {{ $value | humanizeDuration }} left"
          runbook: docs/runbooks.md#axolotlcertificateexpiressoon
      - alert: AxolotlPoolFull
        expr: >-
          rate(axolotl_pool_refused_total{reason="full"}[5m]) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Transactions are rejected because the pool is full
          description: "{{ $labels.node }} rejects {{ $value | humanize }} transactions per second"
          runbook: docs/runbooks.md#axolotlpoolfull
