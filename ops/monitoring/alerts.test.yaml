# promtool test rules ops/monitoring/alerts.test.yaml
rule_files: [alerts.yaml]
tests:
  # Healthy for 20 minutes. Then the leader is sealed, auditing fails once, and backups stop.
  - interval: 1m
    input_series:
      - { series: 'conclave_raft_leader{job="conclave", instance="a"}', values: 1x20 0x20 }
      - { series: 'conclave_raft_leader{job="conclave", instance="b"}', values: 0x40 }
      - { series: 'conclave_raft_leader{job="other-conclave", instance="c"}', values: 1x40 }
      - { series: 'conclave_core_sealed{job="conclave", instance="a"}', values: 0x20 1x20 }
      - { series: 'conclave_audit_refusals_total{job="conclave", instance="a"}', values: _x21 1x20 }
      - { series: 'conclave_backup_interval_seconds{job="conclave", name="local"}', values: 300x40 }
      - { series: 'conclave_backup_age_seconds{job="conclave", name="local"}', values: 0x20 0+60x20 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 20m, exp_samples: [] }
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="ConclaveAuditFailing"}', value: 1 }
          - { labels: '{alertname="ConclaveNoLeader"}', value: 1 }
          - { labels: '{alertname="ConclaveSealed"}', value: 1 }
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="ConclaveBackupOverdue"}', value: 1 }
          - { labels: '{alertname="ConclaveNoLeader"}', value: 1 }
          - { labels: '{alertname="ConclaveSealed"}', value: 1 }
  # The outdated values of a sealed node neither hide an alert nor raise one.
  - interval: 1m
    input_series:
      - { series: 'conclave_core_sealed{job="conclave", instance="a"}', values: 1x10 }
      - { series: 'conclave_autopilot_failure_tolerance{job="conclave", instance="a"}', values: 1x10 }
      - { series: 'conclave_backup_interval_seconds{job="conclave", instance="a"}', values: 300x10 }
      - { series: 'conclave_backup_age_seconds{job="conclave", instance="a"}', values: 900+60x10 }
      - { series: 'conclave_core_sealed{job="conclave", instance="b"}', values: 0x10 }
      - { series: 'conclave_autopilot_failure_tolerance{job="conclave", instance="b"}', values: 0x10 }
      - { series: 'conclave_autopilot_healthy{job="conclave", instance="b"}', values: 0x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="ConclaveNoFailureTolerance"}', value: 1 }
          - { labels: '{alertname="ConclaveSealed"}', value: 1 }
  # A promoted cluster finds that its lost members were promoted too.
  - interval: 1m
    input_series:
      - { series: 'conclave_region_members_not_fenced{job="conclave", instance="a"}', values: 2x10 }
      - { series: 'conclave_region_rivals{job="conclave", instance="a"}', values: 1x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="ConclaveMembersNotFenced"}', value: 1 }
          - { labels: '{alertname="ConclaveRivalCluster"}', value: 1 }
  # One node cannot call the leader, whose disk fills after 10 minutes. A tiebreaker is never ready.
  - interval: 1m
    input_series:
      - { series: 'conclave_node_writes_refused{job="conclave", instance="a"}', values: 0x10 1x10 }
      - { series: 'conclave_node_writes_refused{job="conclave", instance="b"}', values: 1x20 }
      - { series: 'conclave_node_ready{job="conclave", instance="b"}', values: 0x20 }
      - { series: 'conclave_node_problem{job="conclave", instance="b", cause="leader_unreachable"}', values: 1x20 }
      - { series: 'conclave_node_ready{job="conclave", instance="t"}', values: 0x20 }
      - { series: 'conclave_node_problem{job="conclave", instance="t", cause="tiebreaker"}', values: 1x20 }
      - { series: 'conclave_core_sealed{job="conclave", instance="t"}', values: 1x20 }
      - { series: 'conclave_core_tiebreaker{job="conclave", instance="t"}', values: 1x20 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="ConclaveNotReady"}', value: 1 }
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="ConclaveNotReady"}', value: 1 }
          - { labels: '{alertname="ConclaveWritesRefused"}', value: 1 }
  # A tiebreaker is always sealed. After 10 minutes, the west is cut off.
  - interval: 1m
    input_series:
      - { series: 'conclave_core_sealed{job="conclave", instance="t"}', values: 1x30 }
      - { series: 'conclave_core_tiebreaker{job="conclave", instance="t"}', values: 1x30 }
      - { series: 'conclave_raft_leader{job="conclave", instance="e"}', values: 1x30 }
      - series: conclave_region_lag_seconds{job="conclave", instance="e", member_region="west"}
        values: 0x10 0+60x20
      - series: conclave_region_healthy_members{job="conclave", instance="e", member_region="west"}
        values: 2x10 0x20
      - series: conclave_region_healthy_members{job="conclave", instance="w", member_region="west"}
        values: 2x30
      - series: conclave_region_survives_loss{job="conclave", instance="e", member_region="east"}
        values: 1x10 0x20
    promql_expr_test:
      - { expr: ALERTS, eval_time: 10m, exp_samples: [] }
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="ConclaveRegionDown"}', value: 1 }
          - { labels: '{alertname="ConclaveRegionLagging"}', value: 1 }
          - { labels: '{alertname="ConclaveSiteRedundancyLost"}', value: 1 }
  # Lost writes alert until they are acknowledged.
  - interval: 1m
    input_series:
      - { series: 'conclave_lost_writes_unacknowledged{job="conclave", instance="a"}', values: 1x10 0x5 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="ConclaveLostWrites"}', value: 1 }
      - { expr: ALERTS, eval_time: 15m, exp_samples: [] }
  # A pause raises one alert for the cluster.
  - interval: 1m
    input_series:
      - { series: 'conclave_core_paused{job="conclave", instance="a"}', values: 1x10 0x5 }
      - { series: 'conclave_core_paused{job="conclave", instance="b"}', values: 1x10 0x5 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="ConclavePaused"}', value: 1 }
      - { expr: ALERTS, eval_time: 15m, exp_samples: [] }
  # A missing plugin raises an alert for its node only.
  - interval: 1m
    input_series:
      - { series: 'conclave_plugins_missing{job="conclave", instance="a"}', values: 2x10 0x5 }
      - { series: 'conclave_plugins_missing{job="conclave", instance="b"}', values: 0x15 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="ConclavePluginMissing"}', value: 1 }
      - { expr: ALERTS, eval_time: 15m, exp_samples: [] }
  - interval: 1m
    input_series:
      - { series: 'conclave_outside_calls_unknown{job="conclave", instance="a"}', values: 0 2 2 2 2 0 }
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="ConclaveCallOutcomeUnknown"}', value: 1 }
      - { expr: ALERTS, eval_time: 5m, exp_samples: [] }
  - interval: 1m
    input_series:
      - { series: 'conclave_sync_items_failed{job="conclave", instance="a"}', values: 0 2x12 0 }
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="ConclaveSyncFailing"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'conclave_sync_items_held{job="conclave", instance="a"}', values: 0 2x12 0 }
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="ConclaveSyncHeld"}', value: 1 }
  # Failing revocations raise one alert, also across a leader change.
  - interval: 1m
    input_series:
      - { series: 'conclave_lease_revocations_failing{job="conclave", instance="a"}', values: 0 500 500 0 0 0 }
      - { series: 'conclave_lease_revocations_failing{job="conclave", instance="b"}', values: 0 0 0 500 500 0 }
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="ConclaveRevocationFailing"}', value: 1 }
      - { expr: ALERTS, eval_time: 5m, exp_samples: [] }
  - interval: 1m
    input_series:
      - { series: 'conclave_seal_healthy{job="conclave", instance="a"}', values: 1x20 0x20 }
      - { series: 'conclave_pki_issuers_expiring{job="conclave", instance="a"}', values: 0x20 2x20 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 20m, exp_samples: [] }
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="ConclaveIssuerExpiring"}', value: 1 }
          - { labels: '{alertname="ConclaveSealFailing"}', value: 1 }
  # A short-lived certificate raises no alert while it is being renewed.
  - interval: 1m
    input_series:
      - { series: 'conclave_tls_certificate_remaining_seconds{job="conclave", instance="a"}', values: 3600x40 }
      - { series: 'conclave_tls_certificate_warning{job="conclave", instance="a"}', values: 0x20 1x20 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 20m, exp_samples: [] }
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="ConclaveCertificateExpiring"}', value: 1 }
          - { labels: '{alertname="ConclaveCertificateWarning"}', value: 1 }
  # A new cluster has an hour to create its recovery shares.
  - interval: 1m
    input_series:
      - { series: 'conclave_seal_key_shares{job="conclave", instance="a"}', values: 0x70 5x10 }
      - { series: 'conclave_seal_key_shares{job="conclave", instance="b"}', values: 0x70 5x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 50m
        exp_samples: []
      - expr: *firing
        eval_time: 70m
        exp_samples:
          - { labels: '{alertname="ConclaveNoRecoveryShares"}', value: 1 }
      - { expr: ALERTS, eval_time: 80m, exp_samples: [] }
  # Two nodes report the same problems. Each severity waits for its own time.
  - interval: 1m
    input_series:
      - { series: 'conclave_problems{job="conclave", instance="a", id="x", severity="critical"}', values: 0x5 1x20 0x1500 }
      - { series: 'conclave_problems{job="conclave", instance="b", id="x", severity="critical"}', values: 0x5 1x20 0x1500 }
      - { series: 'conclave_problems{job="conclave", instance="a", id="y", severity="warning"}', values: 0x5 2x20 0x1500 }
      - { series: 'conclave_problems{job="conclave", instance="a", id="z", severity="setup"}', values: 0x5 1x1520 }
      - { series: 'conclave_problems_unchecked{job="conclave", instance="a"}', values: 0x5 1x1520 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 5m, exp_samples: [] }
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="ConclaveProblemCritical"}', value: 1 }
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="ConclaveProblemCritical"}', value: 1 }
          - { labels: '{alertname="ConclaveProblemWarning"}', value: 1 }
      - expr: *firing
        eval_time: 25h
        exp_samples:
          - { labels: '{alertname="ConclaveChecksIncomplete"}', value: 1 }
          - { labels: '{alertname="ConclaveSetupIncomplete"}', value: 1 }
