# Alert rules for Prometheus. Name the job that scrapes the members of a cluster `leasehold`, or change the one rule that
# asks for it. Each rule says in `see` what to do: the table "Trouble" in docs/operations.md.
# If your certificates are valid for less than a week, lower the thresholds of the two certificate rules.
groups:
  - name: leasehold
    rules:
      # Somebody should get up.
      - alert: LeaseholdNobodyLeads
        expr: sum by (job) (leasehold_leading) < 1
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: nobody leads, and no change is taken"
          see: docs/operations.md#trouble
      - alert: LeaseholdMemberAway
        expr: up{job="leasehold"} == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          see: docs/operations.md#trouble
      - alert: LeaseholdMemberNotReady
        expr: leasehold_ready == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} runs and does not serve"
          see: docs/operations.md#trouble
      - alert: LeaseholdOverloaded
        expr: >-
          sum by (job, instance) (rate(leasehold_refusals_total{cause=~"busy|deadline"}[1m]))
          > 0.01 * sum by (job, instance) (rate(leasehold_requests_received_total[1m]))
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} is asked for more than it can do: {{ $value | humanize }} refusals a second"
          see: docs/operations.md#trouble
      - alert: LeaseholdRequestsFail
        expr: >-
          sum by (job, instance) (rate(leasehold_requests_total{outcome="failed",reason!~"OVERLOADED|SHUTTING_DOWN"}[1m]))
          > 0.01 * sum by (job, instance) (rate(leasehold_requests_received_total[1m]))
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} cannot do what it is asked for; the label reason says why"
          see: docs/operations.md#trouble
      - alert: LeaseholdDiskNearlyFull
        expr: leasehold_disk_low == 1
        for: 10s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }}: the disk is nearly full"
          see: docs/operations.md#trouble
      - alert: LeaseholdCertificateExpiresToday
        expr: (leasehold_certificate_end_seconds > 0) - time() < 24 * 3600
        labels: { severity: page }
        annotations:
          summary: "A certificate in the chain of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          see: docs/operations.md#trouble
      - alert: LeaseholdHeapNearlyFull
        expr: nodejs_heap_size_used_bytes / leasehold_heap_limit_bytes > 0.8
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its heap limit"
          see: docs/operations.md#trouble
      - alert: LeaseholdPoolFrozen
        expr: max by (job, pool) (leasehold_pool_frozen) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: pool {{ $labels.pool }} is frozen, so its missing workers are not replaced"
          see: docs/operations.md#trouble
      - alert: LeaseholdStateBudgetExhausted
        expr: max by (job) (leasehold_state_bytes / leasehold_state_budget_bytes) > 0.95
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: the state uses {{ $value | humanizePercentage }} of its budget; at 100%, acquires are refused"
          see: docs/operations.md#trouble

      # Tomorrow will do.
      - alert: LeaseholdGreedyClient
        expr: sum by (job, instance) (rate(leasehold_refusals_total{cause="share"}[1m])) > 1
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} refuses a client that asks for more than its part; its log names it"
          see: docs/operations.md#trouble
      - alert: LeaseholdSlowDisk
        expr: rate(leasehold_flush_seconds_sum[2m]) / rate(leasehold_flush_seconds_count[2m]) > 0.05
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }}: a synced write takes {{ $value | humanizeDuration }}"
          see: docs/operations.md#trouble
      - alert: LeaseholdDiskFillsUp
        expr: predict_linear(leasehold_disk_free_bytes[6h], 24 * 3600) < 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }}: the disk will be full within a day"
          see: docs/operations.md#trouble
      - alert: LeaseholdMemberLags
        expr: max by (job) (leasehold_applied_index) - on (job) group_right () leasehold_applied_index > 100000
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanize }} log entries behind, and does not catch up"
          see: docs/operations.md#trouble
      - alert: LeaseholdConnectionsRefused
        expr: sum by (job, instance, reason) (increase(leasehold_connections_refused_total[5m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} turns connections away: {{ $labels.reason }}"
          see: docs/operations.md#trouble
      - alert: LeaseholdCertificateEnds
        expr: (leasehold_certificate_end_seconds > 0) - time() < 7 * 24 * 3600
        labels: { severity: ticket }
        annotations:
          summary: "A certificate in the chain of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          see: docs/operations.md#trouble
      - alert: LeaseholdStandsStill
        expr: leasehold_loop_stall_seconds > 0.5
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} stood still for {{ $value | humanizeDuration }}: its processor is taken by others"
          see: docs/operations.md#trouble
      - alert: LeaseholdClockRunsFast
        expr: leasehold_cluster_pace > 1.01
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} sees cluster time run fast: somebody corrects a clock"
          see: docs/operations.md#trouble
      - alert: LeaseholdVoterUnreachable
        expr: leasehold_voters - leasehold_voters_live > 0 and leasehold_leading == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: the leader cannot reach {{ $value }} of the voters"
          see: docs/operations.md#trouble
      - alert: LeaseholdFrequentLeaderChanges
        expr: max by (job) (increase(leasehold_leader_changes_total[15m])) > 5
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: the leader changed {{ $value | humanize }} times in 15 minutes"
          see: docs/operations.md#trouble
      - alert: LeaseholdMemberRestarts
        expr: changes(process_start_time_seconds[30m]) > 2 and leasehold_ready
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} restarted {{ $value }} times in 30 minutes"
          see: docs/operations.md#trouble
      - alert: LeaseholdHighCpu
        expr: rate(process_cpu_seconds_total[5m]) > 0.9 and leasehold_ready
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanize }} CPU cores; its event loop can use only one"
          see: docs/operations.md#trouble
      - alert: LeaseholdPoolWorkersDown
        expr: >-
          max by (job, pool) (leasehold_pool_workers{state="down"})
          > 0.1 * max by (job, pool) (leasehold_pool_workers{state="up"})
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} workers of pool {{ $labels.pool }} are down"
          see: docs/operations.md#trouble
      - alert: LeaseholdStateBudgetNearlyUsed
        expr: max by (job) (leasehold_state_bytes / leasehold_state_budget_bytes) > 0.8
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: the state uses {{ $value | humanizePercentage }} of its budget"
          see: docs/operations.md#trouble
