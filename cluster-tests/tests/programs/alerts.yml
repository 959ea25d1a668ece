# For `promtool test rules`.
rule_files: [../../../ops/alerts/holdfast.rules.yml]
tests:
  - name: an upgrade drains, stops and starts a node, and a drill passes
    interval: 1m
    input_series:
      - &target {series: 'up{job="holdfast", instance="c"}', values: 1x90}
      - &member {series: 'holdfast_raft_has_quorum{instance="c"}', values: 1x90}
      - {series: 'up{job="holdfast", instance="a"}', values: 1x10 0x9 1x40}
      - {series: 'holdfast_drained{instance="a"}', values: 0x8 1 1 stale _x8 1 0x39}
      - {series: 'holdfast_raft_voters{instance="b"}', values: 3x60}
      - {series: 'holdfast_raft_voters_healthy{instance="b"}', values: 3x10 2x9 3x40}
      - {series: 'holdfast_raft_leader_changes_total{instance="b"}', values: 0x8 1x20 2 3x9 4x20}
      - {series: 'holdfast_drill_last_timestamp_seconds{instance="b", kind="leader"}', values: 0x30 1860x29}
      - {series: 'holdfast_drill_last_passed{instance="b", kind="leader"}', values: 1x60}
    promql_expr_test:
      - {expr: 'count(count_over_time(ALERTS{alertstate="firing"}[1h]))', eval_time: 1h, exp_samples: []}

  - name: a drained node that does not come back, and a leader that changes without a reason
    interval: 1m
    input_series:
      - *target
      - *member
      - {series: 'up{job="holdfast", instance="a"}', values: 1x10 0x49}
      - {series: 'holdfast_drained{instance="a"}', values: 0x8 1 1 stale}
      - {series: 'holdfast_raft_leader_changes_total{instance="b"}', values: 3x9 4x9 5x9 6x9 7x9 8x9}
    alert_rule_test:
      - eval_time: 45m
        alertname: HoldfastNodeDown
        exp_alerts:
          - exp_labels: {job: holdfast, instance: a, severity: warning, cause: cluster}
            exp_annotations:
              summary: a does not answer Prometheus
              runbook: /usr/share/doc/holdfast/runbooks/HoldfastNodeDown.md
      - eval_time: 59m
        alertname: HoldfastLeaderFlapping
        exp_alerts:
          - exp_labels: {instance: b, severity: warning, cause: cluster}
            exp_annotations:
              summary: The leader changed 5 times in an hour, seen by b
              runbook: /usr/share/doc/holdfast/runbooks/HoldfastLeaderFlapping.md

  - name: customers with dead servers page nobody
    interval: 1m
    input_series:
      - *target
      - *member
      - {series: 'holdfast_held_expiring_messages{instance="a", domain="shop.example"}', values: 1x90}
      - {series: 'holdfast_grace_messages{instance="a", domain="shop.example"}', values: 1x90}
      - {series: 'holdfast_held_at_risk_oldest_seconds{instance="a"}', values: 400000x90}
      - {series: 'holdfast_missed_messages{instance="a"}', values: 2x90}
      - {series: 'holdfast_expired_messages{instance="a"}', values: 195x90}
      - {series: 'holdfast_mail_given_back_total{instance="a", why="expired"}', values: 1000x40 1195x49}
    promql_expr_test:
      - expr: count by (severity, cause) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: [{labels: '{severity="warning", cause="customer"}', value: 5}]
    alert_rule_test:
      - eval_time: 50m30s
        alertname: HoldfastMailGivenBack
        exp_alerts:
          - exp_labels: {severity: warning, cause: customer}
            exp_annotations:
              summary: "Messages that have expired in the last hour: 197"
              runbook: /usr/share/doc/holdfast/runbooks/HoldfastMailGivenBack.md

  - name: deferred spam that waits for days and expires makes no alert
    interval: 1m
    input_series:
      - *target
      - *member
      - {series: 'holdfast_held_oldest_seconds{instance="a"}', values: 400000x90}
      - {series: 'holdfast_held_at_risk_oldest_seconds{instance="a"}', values: 0x90}
      - {series: 'holdfast_expired_messages{instance="a"}', values: 0x90}
      - {series: 'holdfast_mail_given_back_total{instance="a", why="expired"}', values: 1000x40 1001x49}
    promql_expr_test:
      - expr: count(ALERTS{cause="customer"})
        eval_time: 50m
        exp_samples: []

  - name: a link that flaps makes one alert, and a short break makes none
    interval: 1m
    input_series:
      - *target
      - *member
      - {series: 'holdfast_link_broken{instance="a", peer="n2"}', values: 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0x20}
      - {series: 'holdfast_link_broken{instance="a", peer="n3"}', values: 0 1 0x37}
    promql_expr_test:
      - expr: sum by (peer) (count_over_time(ALERTS{alertname="HoldfastLinkBroken", alertstate="firing"}[1h]))
        eval_time: 20m
        exp_samples: [{labels: '{peer="n2"}', value: 14}]
      - {expr: ALERTS, eval_time: 25m, exp_samples: []}

  - name: a drill that cuts a node off raises no alert
    interval: 1m
    input_series:
      - *target
      - *member
      - {series: 'holdfast_drill_pretends{instance="b"}', values: 1x10 0x20}
      - {series: 'holdfast_raft_commits{instance="b"}', values: 0x10 1x20}
      - {series: 'holdfast_link_broken{instance="a", peer="n2"}', values: 1x11 0x19}
    promql_expr_test:
      - {expr: 'count(count_over_time(ALERTS{alertstate="firing"}[1h]))', eval_time: 30m, exp_samples: []}

  - name: a node that cannot commit, one that differs and a stray one page in a cluster without mail
    interval: 1m
    input_series:
      - *target
      - *member
      - {series: 'holdfast_raft_commits{instance="a"}', values: 1x10}
      - {series: 'holdfast_raft_commits{instance="b"}', values: 0x10}
      - {series: 'holdfast_state_differs{instance="a", member="n3"}', values: 1x3 stale}
      - {series: 'holdfast_stray_nodes{instance="a"}', values: 1x10}
      - {series: 'holdfast_stray_nodes{instance="b"}', values: 1x10}
    promql_expr_test:
      - expr: count without (alertstate, severity, cause) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="HoldfastNotAccepting", instance="b", reason="commits"}', value: 1}
          - {labels: '{alertname="HoldfastStatesDiffer", member="n3"}', value: 1}
          - {labels: '{alertname="HoldfastStrayNode"}', value: 1}

  - name: a cluster pages beside a healthy one when its nodes are down, have vanished or are empty, but not for one node
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", cluster="well", instance="a"}', values: 1x90}
      - {series: 'up{job="holdfast", cluster="well", instance="b"}', values: 0x90}
      - {series: 'holdfast_raft_has_quorum{cluster="well", instance="a"}', values: 1x90}
      - {series: 'up{job="holdfast", cluster="down", instance="a"}', values: 1x4 0x85}
      - {series: 'holdfast_raft_has_quorum{cluster="down", instance="a"}', values: 1x4 stale}
      - {series: 'holdfast_drained{cluster="down", instance="a"}', values: 0x3 1 stale}
      - {series: 'up{job="holdfast", cluster="vanished", instance="a"}', values: 1x4 stale}
      - {series: 'holdfast_raft_has_quorum{cluster="vanished", instance="a"}', values: 1x4 stale}
      - {series: 'up{job="holdfast", cluster="empty", instance="a"}', values: 1x90}
      - {series: 'holdfast_raft_has_quorum{cluster="empty", instance="a"}', values: 1x4 stale}
      - {series: 'up{job="holdfast", instance="c"}', values: 1x4 stale}
      - {series: 'holdfast_raft_has_quorum{instance="c"}', values: 1x4 stale}
    promql_expr_test:
      - expr: &pages count by (alertname, cluster) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 5m
        exp_samples: []
      - expr: *pages
        eval_time: 6m
        exp_samples: &gone
          - {labels: '{alertname="HoldfastClusterDown", cluster="down"}', value: 1}
          - {labels: '{alertname="HoldfastClusterDown", cluster="vanished"}', value: 1}
          - {labels: '{alertname="HoldfastClusterDown", cluster="empty"}', value: 1}
          - {labels: '{alertname="HoldfastClusterDown"}', value: 1}
      - {expr: *pages, eval_time: 90m, exp_samples: *gone}

  - name: a Prometheus that has never had a target pages
    interval: 1m
    alert_rule_test:
      - eval_time: 1m
        alertname: HoldfastClusterDown
        exp_alerts:
          - exp_labels: {severity: critical, cause: cluster}
            exp_annotations:
              summary: No member of the cluster answers Prometheus
              runbook: /usr/share/doc/holdfast/runbooks/HoldfastClusterDown.md

  - name: a cluster that gets its label is not missed
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="a"}', values: 1x4 stale}
      - {series: 'holdfast_raft_has_quorum{instance="a"}', values: 1x4 stale}
      - {series: 'up{job="holdfast", cluster="main", instance="a"}', values: _x5 1x9}
      - {series: 'holdfast_raft_has_quorum{cluster="main", instance="a"}', values: _x5 1x9}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 10m, exp_samples: []}

  - name: the drills, drains and good figures of one cluster hide nothing of another
    interval: 1m
    input_series:
      - *target
      - *member
      - {series: 'holdfast_drill_pretends{cluster="well", instance="a"}', values: 1x20}
      - {series: 'holdfast_drained{cluster="well", instance="a"}', values: 0 1 0 1x17}
      - {series: 'holdfast_drill_last_passed{cluster="well", instance="a", kind="leader"}', values: 1x20}
      - {series: 'holdfast_drill_last_passed{cluster="ill", instance="a", kind="leader"}', values: 0x20}
      - {series: 'holdfast_raft_has_quorum{cluster="ill", instance="a"}', values: 0x20}
      - {series: 'holdfast_link_broken{cluster="ill", instance="a", peer="n2"}', values: 1x20}
      - {series: 'holdfast_raft_leader_changes_total{cluster="ill", instance="a"}', values: 0 5x19}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="HoldfastDrillFailed", cluster="ill"}', value: 1}
          - {labels: '{alertname="HoldfastNoQuorum", cluster="ill"}', value: 1}
          - {labels: '{alertname="HoldfastLinkBroken", cluster="ill"}', value: 1}
          - {labels: '{alertname="HoldfastLeaderFlapping", cluster="ill"}', value: 1}
