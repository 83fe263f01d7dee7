# Alert rules for Prometheus. Name the job that scrapes the members of a cluster `leasehold`, or change the one rule that
# asks for it. Each rule says in `see` what to do: the table "Trouble" in docs/operations.md.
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
          summary: "The certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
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
