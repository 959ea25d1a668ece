# Alert rules for Prometheus. prometheus.yml, beside this file, loads them. The job must be called holdfast.
# Each rule applies to one cluster: the targets that have the same `cluster` label, or none.
# Each alert has a runbook, which the package installs beside this file.
#
# The label `cause` is `cluster` or `customer`. Only problems of the cluster are ever `critical`.
# A drill that passes raises no alert: on a node that simulates a failure, holdfast_drill_pretends is 1. Nor does the first
# half hour of a drain.
groups:
  - name: holdfast
    rules:
      - alert: HoldfastClusterDown
        # Only a member reports on the quorum, so a node that has lost its data is no sign of life. Targets that vanish are
        # missed for a week, unless they have only got their first label `cluster`. Without any target, the alert never ends.
        expr: >-
          group by (cluster) (last_over_time(up{job="holdfast", cluster!=""}[7d])
          or (last_over_time(up{job="holdfast", cluster=""}[7d]) unless on(instance) up{job="holdfast", cluster!=""}))
          unless on(cluster) holdfast_raft_has_quorum
          or group(absent_over_time(up{job="holdfast"}[7d]))
        for: 1m
        labels:
          severity: critical
          cause: cluster
        annotations:
          summary: "No member of the cluster{{ with $labels.cluster }} {{ . }}{{ end }} answers Prometheus"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastClusterDown.md
      - alert: HoldfastNoQuorum
        expr: holdfast_raft_has_quorum == 0 unless on(cluster, instance) holdfast_drill_pretends == 1
        for: 1m
        labels:
          severity: critical
          cause: cluster
        annotations:
          summary: "{{ $labels.instance }} has no leader with a quorum, and defers senders with 451"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastNoQuorum.md
      - alert: HoldfastStalled
        expr: max by (cluster) (holdfast_raft_stalled) == 1
        for: 1m
        labels:
          severity: critical
          cause: cluster
        annotations:
          summary: "There is a leader, but nothing is being committed: no mail is accepted or delivered"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastStalled.md
      - alert: HoldfastLinkBroken
        # A flapping link raises one alert, and a single interruption of less than two minutes raises none.
        expr: max_over_time(holdfast_link_broken[5m]) == 1 unless on(cluster) max by (cluster) (max_over_time(holdfast_drill_pretends[5m])) == 1
        for: 7m
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "The network link from {{ $labels.instance }} to {{ $labels.peer }} is broken or flapping"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastLinkBroken.md
      - alert: HoldfastStatesDiffer
        # Only the leader reports this, so the alert has to outlast an election.
        expr: max by (cluster, member) (max_over_time(holdfast_state_differs[15m])) == 1
        labels:
          severity: critical
          cause: cluster
        annotations:
          summary: "The state of {{ $labels.member }} differs from that of the other nodes"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastStatesDiffer.md
      - alert: HoldfastStrayNode
        # Several nodes may report the same machine.
        expr: max by (cluster) (holdfast_stray_nodes) > 0
        for: 2m
        labels:
          severity: critical
          cause: cluster
        annotations:
          summary: "A clone of a node, or a node of the former cluster, is running"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastStrayNode.md
      - alert: HoldfastCopiesMissing
        expr: min by (cluster) (holdfast_body_copies_min) and on(cluster) max by (cluster) (holdfast_bodies_missing) > 0
        for: 2m
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "A node is missing stored messages. Minimum replicas of any message: {{ $value }}"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastCopiesMissing.md
      - alert: HoldfastMailDamaged
        expr: max by (cluster) (holdfast_damaged_messages) > 0
        labels:
          severity: critical
          cause: cluster
        annotations:
          summary: "Messages with no good copy on any reachable node: {{ $value }}"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastMailDamaged.md
      - alert: HoldfastNoFailureTolerance
        expr: (holdfast_raft_voters_healthy or holdfast_raft_voters_answering) - floor(holdfast_raft_voters / 2) < 2 unless on(cluster) max by (cluster) (holdfast_drill_pretends) == 1 unless on(cluster) (changes(holdfast_drained[30m]) > 0 and last_over_time(holdfast_drained[30m]) == 1)
        for: 5m
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "No fault tolerance: if one more node fails, no mail is accepted"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastNoFailureTolerance.md
      - alert: HoldfastNodeDown
        expr: 'up{job="holdfast"} == 0 unless on(cluster, instance) (changes(holdfast_drained[30m]) > 0 and last_over_time(holdfast_drained[30m]) == 1)'
        for: 2m
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastNodeDown.md
      - alert: HoldfastNodeBlocked
        expr: max by (cluster, node) (holdfast_node_blocked_servers) > 0 unless on(cluster) max by (cluster) (holdfast_drill_pretends) == 1
        for: 15m
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "Servers that refuse {{ $labels.node }}, or that it cannot reach: {{ $value }}. The other nodes attempt delivery meanwhile"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastNodeBlocked.md
      - alert: HoldfastBouncesRefused
        expr: max by (cluster) (holdfast_receivers_refusing_bounces) > 0
        for: 15m
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "{{ $value }} receiving servers refuse bounces from all nodes"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastBouncesRefused.md
      - alert: HoldfastLeaderFlapping
        # A drain may move the leader once, and a drill twice.
        expr: >-
          round(increase(holdfast_raft_leader_changes_total[1h])) > on(cluster) group_left() (3
          + (sum by (cluster) (changes(holdfast_drained[1h]))
          or 0 * group by (cluster) (holdfast_raft_leader_changes_total))
          + 2 * (sum by (cluster) (max by (cluster, kind) (changes(holdfast_drill_last_timestamp_seconds[1h])))
          or 0 * group by (cluster) (holdfast_raft_leader_changes_total)))
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "The leader changed {{ $value }} times in an hour, seen by {{ $labels.instance }}"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastLeaderFlapping.md
      - alert: HoldfastApplyLag
        expr: (holdfast_raft_behind_seconds > 0 or holdfast_raft_apply_lag_entries > 1000) unless on(cluster, instance) holdfast_drill_pretends == 1
        for: 5m
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "{{ $labels.instance }} is behind on the Raft log: it delivers nothing, and its portal and API do not answer"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastApplyLag.md
      - alert: HoldfastFlushSlow
        expr: histogram_quantile(0.99, sum by (cluster, instance, le) (rate(holdfast_disk_flush_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to flush a write"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastFlushSlow.md
      - alert: HoldfastDiskFilling
        expr: holdfast_disk_free_bytes / holdfast_disk_total_bytes < 0.15
        for: 10m
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk free"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastDiskFilling.md
      - alert: HoldfastDiskFull
        expr: holdfast_disk_low == 1 unless on(cluster, instance) holdfast_drill_pretends == 1
        for: 1m
        labels:
          severity: critical
          cause: cluster
        annotations:
          summary: "{{ $labels.instance }} accepts no new mail: its disk is nearly full"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastDiskFull.md
      - alert: HoldfastMailHeldLong
        expr: holdfast_held_at_risk_oldest_seconds > 259200
        for: 15m
        labels:
          severity: warning
          cause: customer
        annotations:
          summary: "The oldest queued message has waited for {{ $value | humanizeDuration }}"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastMailHeldLong.md
      - alert: HoldfastMailGivenBackSoon
        expr: max by (cluster, domain) (holdfast_held_expiring_messages) > 0
        for: 5m
        labels:
          severity: warning
          cause: customer
        annotations:
          summary: "Messages for {{ $labels.domain }} that expire within a day: {{ $value }}"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastMailGivenBackSoon.md
      - alert: HoldfastMailGivenBack
        expr: >-
          round(sum by (cluster) (increase(holdfast_mail_given_back_total{why="expired"}[1h]))) > 0
          unless max by (cluster) (holdfast_expired_messages) == 0
        labels:
          severity: warning
          cause: customer
        annotations:
          summary: "Messages that have expired in the last hour: {{ $value }}"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastMailGivenBack.md
      - alert: HoldfastMailMissed
        expr: max by (cluster) (holdfast_missed_messages) > 0
        labels:
          severity: warning
          cause: customer
        annotations:
          summary: "Expired messages whose senders were not notified: {{ $value }}"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastMailMissed.md
      - alert: HoldfastLifetimeShortened
        expr: max by (cluster, domain) (holdfast_grace_messages) > 0
        labels:
          severity: warning
          cause: customer
        annotations:
          summary: "Messages for {{ $labels.domain }} that expire within a day, because its queue lifetime was shortened: {{ $value }}"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastLifetimeShortened.md
      - alert: HoldfastRecipientsLost
        expr: max by (cluster, domain) (holdfast_lost_recipient_names) > 0
        for: 15m
        labels:
          severity: warning
          cause: customer
        annotations:
          summary: "The recipient list of {{ $labels.domain }} has lost {{ $value }} entries at once"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastRecipientsLost.md
      - alert: HoldfastDeliveryStalled
        expr: max by (cluster) (holdfast_domains{state="stalled"}) > 0
        for: 15m
        labels:
          severity: warning
          cause: customer
        annotations:
          summary: "A primary is up, but accepts none of its queued mail"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastDeliveryStalled.md
      - alert: HoldfastPrimaryRefuses
        expr: max by (cluster) (holdfast_domains{state=~"refused|refuses_nodes"}) > 0
        for: 15m
        labels:
          severity: warning
          cause: customer
        annotations:
          summary: "A primary refuses the nodes, or most mail from authenticated senders"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastPrimaryRefuses.md
      - alert: HoldfastNotAccepting
        expr: >-
          (sum by (cluster, instance, reason) (rate(holdfast_mail_refused_total{reason=~"no_quorum|no_answer|body|ledger|state"}[5m])) > 0.1
          or label_replace(min by (cluster, instance) (holdfast_raft_commits) == 0, "reason", "commits", "", ""))
          unless on(cluster, instance) holdfast_drill_pretends == 1
        for: 5m
        labels:
          severity: critical
          cause: cluster
        annotations:
          summary: "{{ $labels.instance }} cannot accept mail, and answers 451: {{ $labels.reason }}"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastNotAccepting.md
      - alert: HoldfastPortUnreachable
        # The node has waited ten minutes already.
        expr: holdfast_port_25_unreachable == 1
        labels:
          severity: critical
          cause: cluster
        annotations:
          summary: "No other node can reach port 25 of {{ $labels.instance }}, so senders probably cannot either"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastPortUnreachable.md
      - alert: HoldfastTurnedAway
        expr: rate(holdfast_mail_turned_away_total[5m]) > 0.1
        for: 10m
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "{{ $labels.instance }} defers clients with 421, because it has too many connections"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastTurnedAway.md
      - alert: HoldfastMayArriveTwice
        expr: round(sum by (cluster) (increase(holdfast_courier_in_doubt_total[1h])) + sum by (cluster) (increase(holdfast_courier_unrecorded_total[1h]))) > 10
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "{{ $value }} messages may be delivered twice"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastMayArriveTwice.md
      - alert: HoldfastBodiesUnreadable
        expr: increase(holdfast_courier_unreadable_total[15m]) > 0
        labels:
          severity: critical
          cause: cluster
        annotations:
          summary: "{{ $labels.instance }} cannot read a message that it should deliver"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastBodiesUnreadable.md
      - alert: HoldfastCertificateEnds
        expr: holdfast_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "The certificate for {{ $labels.use }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastCertificateEnds.md
      - alert: HoldfastCertificateNotRenewed
        expr: holdfast_certificate_expiry_timestamp_seconds{use="cluster"} - time() < 60 * 86400
        for: 1h
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "{{ $labels.instance }} did not renew its certificate, which expires in {{ $value | humanizeDuration }}"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastCertificateNotRenewed.md
      - alert: HoldfastAuthorityEnds
        expr: holdfast_certificate_expiry_timestamp_seconds{use="cluster_ca"} - time() < 180 * 86400
        for: 1h
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "The cluster's certificate authority expires in {{ $value | humanizeDuration }}"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastAuthorityEnds.md
      - alert: HoldfastDomainsUnprotected
        expr: min by (cluster) (holdfast_domains_protection_lost) > 0
        for: 15m
        labels:
          severity: warning
          cause: customer
        annotations:
          summary: "Domains that are no longer protected: {{ $value }}"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastDomainsUnprotected.md
      - alert: HoldfastClockWrong
        expr: abs(holdfast_clock_ahead_seconds) > 1
        for: 5m
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "Node {{ $labels.node }}'s clock differs from the leader's by {{ $value | humanizeDuration }}"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastClockWrong.md
      - alert: HoldfastDrained
        expr: holdfast_drained == 1
        for: 4h
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "{{ $labels.instance }} has been drained for hours, and accepts no mail"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastDrained.md
      - alert: HoldfastDrillFailed
        expr: max by (cluster, kind) (holdfast_drill_last_passed) == 0
        for: 5m
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "The last {{ $labels.kind }} drill failed"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastDrillFailed.md
      - alert: HoldfastDrillOverdue
        expr: time() - max by (cluster, kind) (holdfast_drill_last_timestamp_seconds) > 35 * 86400
        for: 1h
        labels:
          severity: warning
          cause: cluster
        annotations:
          summary: "No {{ $labels.kind }} drill has completed for {{ $value | humanizeDuration }}"
          runbook: /usr/share/doc/holdfast/runbooks/HoldfastDrillOverdue.md
