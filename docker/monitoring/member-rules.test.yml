# promtool test rules member-rules.test.yml
rule_files: [member-rules.yml]
evaluation_interval: 10s
tests:
  - name: a site without targets is down
    interval: 10s
    input_series: []
    promql_expr_test:
      - expr: &fired count by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="AxolotlSiteDown"}', value: 1}
  - name: a site that is off
    interval: 10s
    input_series:
      - {series: 'up{job="axolotl-node", instance="m1:8080"}', values: 0x60}
      - {series: 'up{job="axolotl-gateway", instance="m1:8545"}', values: 0x60}
      - {series: 'up{job="axolotl-node", instance="m2:8080"}', values: 0x60}
      - {series: 'up{job="axolotl-gateway", instance="m2:8545"}', values: 0x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="AxolotlSiteDown"}', value: 1}
  - name: a machine that is off
    interval: 10s
    input_series:
      - {series: 'up{job="axolotl-node", instance="m1:8080"}', values: 1x60}
      - {series: 'up{job="axolotl-gateway", instance="m1:8545"}', values: 1x60}
      - {series: 'up{job="axolotl-node", instance="m2:8080"}', values: 0x60}
      - {series: 'up{job="axolotl-gateway", instance="m2:8545"}', values: 0x60}
      - {series: 'axolotl_registry_conditions{instance="m1:8080", alert="AxolotlSparesMissing", severity="warning"}', values: 1x60}
      - {series: 'axolotl_gateway_warnings{instance="m1:8545"}', values: 1x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="AxolotlServiceDown"}', value: 1}
  - name: one machine reboots after the other
    interval: 10s
    input_series:
      - {series: 'up{job="axolotl-node", instance="m1:8080"}', values: 1 0x15 1x43}
      - {series: 'up{job="axolotl-gateway", instance="m1:8545"}', values: 1 0x15 1x43}
      - {series: 'up{job="axolotl-node", instance="m2:8080"}', values: 1x18 0x15 1x25}
      - {series: 'up{job="axolotl-gateway", instance="m2:8545"}', values: 1x18 0x15 1x25}
      - {series: 'axolotl_registry_conditions{instance="m2:8080", alert="AxolotlSparesMissing", severity="warning"}', values: _ 1x16 stale}
      - {series: 'axolotl_registry_conditions{instance="m1:8080", alert="AxolotlSparesMissing", severity="warning"}', values: _x19 1x16 stale}
      - {series: 'axolotl_gateway_warnings{instance="m1:8545"}', values: 0 1x35 0x23}
    promql_expr_test:
      - expr: *fired
        eval_time: 10m
        exp_samples: []
  - name: a full disk
    interval: 10s
    input_series:
      - {series: 'up{job="axolotl-node", instance="m1:8080"}', values: 1x60}
      - {series: 'up{job="axolotl-gateway", instance="m1:8545"}', values: 1x60}
      - {series: 'up{job="axolotl-node", instance="m2:8080"}', values: 0x60}
      - {series: 'up{job="axolotl-gateway", instance="m2:8545"}', values: 0x60}
      - {series: 'axolotl_registry_conditions{instance="m1:8080", alert="AxolotlSparesMissing", severity="warning"}', values: 1x60}
      - {series: 'axolotl_gateway_warnings{instance="m1:8545"}', values: 1x60}
      - {series: 'axolotl_registry_conditions{instance="m1:8080", alert="AxolotlDiskFullWithinADay", severity="critical"}', values: 1x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="AxolotlDiskFullWithinADay"}', value: 1}
  - name: a disk that is only low hides nothing
    interval: 10s
    input_series:
      - {series: 'up{job="axolotl-node", instance="m1:8080"}', values: 1x60}
      - {series: 'up{job="axolotl-gateway", instance="m1:8545"}', values: 1x60}
      - {series: 'up{job="axolotl-node", instance="m2:8080"}', values: 0x60}
      - {series: 'up{job="axolotl-gateway", instance="m2:8545"}', values: 0x60}
      - {series: 'axolotl_registry_conditions{instance="m1:8080", alert="AxolotlDiskFullWithinADay", severity="warning"}', values: 1x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="AxolotlDiskFullWithinADay"}', value: 1}
          - {labels: '{alertname="AxolotlServiceDown"}', value: 1}
  - name: a site that is cut off from the others
    interval: 10s
    input_series:
      - {series: 'up{job="axolotl-node", instance="m1:8080"}', values: 1x60}
      - {series: 'up{job="axolotl-gateway", instance="m1:8545"}', values: 1x60}
      - {series: 'up{job="axolotl-node", instance="m2:8080"}', values: 1x60}
      - {series: 'up{job="axolotl-gateway", instance="m2:8545"}', values: 1x60}
      - {series: 'axolotl_registry_conditions{instance="m1:8080", alert="AxolotlValidatorNotVoting", severity="critical"}', values: 1x60}
      - {series: 'axolotl_registry_conditions{instance="m2:8080", alert="AxolotlNodeNotReady", severity="warning"}', values: 1x60}
      - {series: 'axolotl_registry_conditions{instance="m2:8080", alert="AxolotlRegistryUnavailable", severity="info"}', values: 1x60}
      - {series: 'axolotl_gateway_warnings{instance="m1:8545"}', values: 1x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="AxolotlValidatorNotVoting"}', value: 1}
  - name: a spare that is cut off
    interval: 10s
    input_series:
      - {series: 'up{job="axolotl-node", instance="m1:8080"}', values: 1x60}
      - {series: 'up{job="axolotl-gateway", instance="m1:8545"}', values: 1x60}
      - {series: 'up{job="axolotl-node", instance="m2:8080"}', values: 1x60}
      - {series: 'up{job="axolotl-gateway", instance="m2:8545"}', values: 1x60}
      - {series: 'axolotl_registry_conditions{instance="m1:8080", alert="AxolotlSparesMissing", severity="warning"}', values: 1x60}
      - {series: 'axolotl_registry_conditions{instance="m2:8080", alert="AxolotlNodeNotReady", severity="warning"}', values: 1x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="AxolotlNodeNotReady"}', value: 1}
  - name: a gateway with a fault of its own
    interval: 10s
    input_series:
      - {series: 'up{job="axolotl-node", instance="m1:8080"}', values: 1x60}
      - {series: 'up{job="axolotl-gateway", instance="m1:8545"}', values: 1x60}
      - {series: 'up{job="axolotl-node", instance="m2:8080"}', values: 1x60}
      - {series: 'up{job="axolotl-gateway", instance="m2:8545"}', values: 1x60}
      - {series: 'axolotl_gateway_warnings{instance="m1:8545"}', values: 1x60}
    promql_expr_test:
      - expr: *fired
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="AxolotlGatewayWarning"}', value: 1}
  - name: another member is silent
    interval: 10s
    input_series:
      - {series: 'up{job="axolotl-node", instance="m1:8080"}', values: 1x120}
      - {series: 'axolotl_registry_conditions{instance="m1:8080", alert="AxolotlMemberSilent", severity="warning"}', values: 1x120}
    promql_expr_test:
      - expr: *fired
        eval_time: 14m
        exp_samples: []
      - expr: *fired
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="AxolotlMemberSilent"}', value: 1}
