# Generated from docs/monitoring/alerts.yaml by `npm run docs`.
groups:
  - name: leasehold
    rules:
      # Page: needs a person now. One outage raises one page, so a rule yields to those above it that it names in ALERTS.
      - alert: LeaseholdPostgresAwaitingRecovery
        expr: >-
          max by (job, cause, members, command) (leasehold_postgres_wait)
          or on (job) max by (job) (leasehold_postgres_awaiting_recovery) == 1
        for: 10s
        labels: { severity: page }
        annotations:
          summary: >-
            {{ $labels.job }} serves nothing, and waits for {{ or $labels.members "an operator" }}.
            {{ if eq $labels.cause "outsider" }}The wait ends by itself within 2 minutes
            {{- else }}{{ if $labels.members }}If they have crashed, stop{{ else }}Stop{{ end }} the old primary, and run
            `{{ or $labels.command "leasehold recover postgres" }}`{{ end }}
          runbook: docs/monitoring/runbook.md#postgresql-awaiting-recovery
      # No member of a known cluster is ready and can use its store, or the leader cannot write. A cluster is known for
      # a day after its last scrape, so it also pages if it leaves service discovery.
      - alert: LeaseholdClusterDown
        expr: >-
          (max by (job) (up{job="leasehold"} or last_over_time(leasehold_ready[1d]))
          unless on (job) (leasehold_ready == 1 unless leasehold_postgres_up == 0 unless leasehold_etcd_up == 0)
          or max by (job) ((leasehold_postgres_up or leasehold_etcd_up) and leasehold_leading == 1) == 0
          or max by (job) (leasehold_etcd_alarms) > 0)
          unless on (job) ALERTS{job!="",alertname="LeaseholdPostgresAwaitingRecovery",alertstate="firing"}
        for: 30s
        labels: { severity: page }
        annotations:
          summary: >-
            {{ $labels.job }} is down:
            {{ if not (printf `leasehold_ready{job=%q}` $labels.job | query) }}no member can be scraped
            {{- else if printf `leasehold_etcd_alarms{job=%q} > 0` $labels.job | query }}etcd has raised an alarm
            {{- else if printf `leasehold_etcd_up{job=%q} == 0` $labels.job | query }}requests to etcd are failing
            {{- else if printf `leasehold_postgres_up{job=%q} == 0` $labels.job | query }}requests to PostgreSQL are failing
            {{- else }}no member is ready{{ end }}
          runbook: docs/monitoring/runbook.md#cluster-down
      # Clients leave a member that is not ready. An election or a short outage leaves the window before `for` ends.
      - alert: LeaseholdRequestsFailing
        expr: >-
          max by (job) (sum by (job, instance) (
          rate(leasehold_requests_total{outcome="failed",reason!~"OVERLOADED|SHUTTING_DOWN"}[1m])
          or rate(leasehold_refusals_total{cause=~"busy|deadline"}[1m]))
          / sum by (job, instance) (rate(leasehold_requests_received_total[1m]))
          and on (job, instance) max_over_time(leasehold_ready[1m]) == 1) > 0.01
          unless on (job) ALERTS{job!="",alertname=~"LeaseholdClusterDown|LeaseholdPostgresAwaitingRecovery",alertstate="firing"}
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: a ready member fails or sheds {{ $value | humanizePercentage }} of its requests"
          runbook: docs/monitoring/runbook.md#requests-failing
      # If the others can serve without it, a member that is low on space neither stays ready nor leads.
      - alert: LeaseholdDiskNearlyFull
        expr: count by (job) (leasehold_disk_low == 1 and (leasehold_ready == 1 or leasehold_leading == 1))
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }} rejects acquires, because the disk is nearly full on {{ $value }} of its members"
          runbook: docs/monitoring/runbook.md#disk-nearly-full
      # A member that cannot read etcd's size keeps the limits of its last reading.
      - alert: LeaseholdEtcdNearlyFull
        expr: >-
          max by (job) (leasehold_etcd_file_ratio > 0.95
          or last_over_time(leasehold_etcd_used_bytes[1d]) / leasehold_etcd_quota_bytes > 0.6
          or last_over_time(leasehold_etcd_used_bytes[1d]) / leasehold_etcd_quota_bytes > 0.45 and leasehold_usage_keys > 0)
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: etcd is at {{ $value | humanizePercentage }} of its quota; takes from allowances stop at 50%, and acquires at 70%"
          runbook: docs/monitoring/runbook.md#etcd-nearly-full
      - alert: LeaseholdEtcdCannotReconnect
        expr: min by (job) (leasehold_etcd_endpoints_failing == bool leasehold_etcd_endpoints and leasehold_etcd_up == 1) == 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: every member will lose etcd when it has to reconnect or log in"
          runbook: docs/monitoring/runbook.md#etcd-cannot-reconnect
      - alert: LeaseholdCertificateExpiresToday
        expr: >-
          min by (job) ((leasehold_certificate_end_seconds > 0) - time() < 24 * 3600
          or leasehold_etcd_certificate_end_seconds - time() < 24 * 3600)
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: a certificate that its members need expires in {{ $value | humanizeDuration }}"
          runbook: docs/monitoring/runbook.md#certificate-expires-today
      - alert: LeaseholdHeapNearlyFull
        expr: min by (job) (nodejs_heap_size_used_bytes / leasehold_heap_limit_bytes) > 0.8
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: every member uses at least {{ $value | humanizePercentage }} of its heap limit"
          runbook: docs/monitoring/runbook.md#heap-nearly-full
      - alert: LeaseholdStateBudgetExhausted
        expr: max by (job) (leasehold_state_bytes / leasehold_state_budget_bytes) > 0.95
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: the state uses {{ $value | humanizePercentage }} of its budget; at 100%, acquires are rejected"
          runbook: docs/monitoring/runbook.md#state-budget
      - alert: LeaseholdUsageBudgetExhausted
        expr: max by (job) (leasehold_usage_bytes / leasehold_usage_budget_bytes) > 0.95
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: usage takes {{ $value | humanizePercentage }} of its budget; at 100%, new keys are rejected"
          runbook: docs/monitoring/runbook.md#usage-budget
      - alert: LeaseholdPoolFrozen
        expr: max by (job, pool) (leasehold_pool_frozen) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: pool {{ $labels.pool }} is frozen, so its missing workers are not replaced"
          runbook: docs/monitoring/runbook.md#pool-frozen
      - alert: LeaseholdDateJumped
        expr: max by (job) (abs(leasehold_date_jump_seconds) and leasehold_usage_keys > 0) > 5
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: the date that allowances use has jumped by {{ $value | humanizeDuration }}"
          runbook: docs/monitoring/runbook.md#date-jumped

      # Ticket: can wait for working hours.
      - alert: LeaseholdMemberDown
        expr: (up{job="leasehold"} or up{job!=""} and on (job, instance) last_over_time(leasehold_ready[1d])) == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is down or cannot be scraped"
          runbook: docs/monitoring/runbook.md#member-down
      # A member has left service discovery. Members are counted, because a deploy can change their names.
      - alert: LeaseholdMemberMissing
        expr: floor(quantile_over_time(0.5, count by (job) (leasehold_ready)[1d:5m])) - count by (job) (up{job!=""}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }} lacks {{ $value }} of the members that it had for most of the last day"
          runbook: docs/monitoring/runbook.md#member-missing
      - alert: LeaseholdMemberNotReady
        expr: leasehold_ready == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is running but not ready"
          runbook: docs/monitoring/runbook.md#member-not-ready
      - alert: LeaseholdPostgresDown
        expr: leasehold_postgres_up == 0 unless leasehold_postgres_awaiting_recovery == 1 unless on (job, instance) leasehold_postgres_wait
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Requests from {{ $labels.instance }} to PostgreSQL are failing"
          runbook: docs/monitoring/runbook.md#postgresql-down
      - alert: LeaseholdEtcdDown
        expr: leasehold_etcd_up == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Requests from {{ $labels.instance }} to etcd are failing"
          runbook: docs/monitoring/runbook.md#etcd-down
      - alert: LeaseholdEtcdAlarm
        expr: max by (job) (leasehold_etcd_alarms) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: etcd has raised an alarm, and rejects writes"
          runbook: docs/monitoring/runbook.md#etcd-alarm
      - alert: LeaseholdEtcdSizeUnknown
        expr: leasehold_etcd_size_unknown == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot learn the size of etcd, so its space limits are not updated"
          runbook: docs/monitoring/runbook.md#etcd-size-unknown
      - alert: LeaseholdEtcdNotCompacted
        expr: max by (job) (leasehold_etcd_compaction_overdue) == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: nothing compacts etcd, so it will fill up"
          runbook: docs/monitoring/runbook.md#etcd-not-compacted
      - alert: LeaseholdOverloaded
        expr: >-
          sum by (job, instance) (rate(leasehold_refusals_total{cause=~"busy|deadline"}[1m]))
          > 0.01 * sum by (job, instance) (rate(leasehold_requests_received_total[1m]))
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is overloaded and sheds {{ $value | humanize }} requests per second"
          runbook: docs/monitoring/runbook.md#overloaded
      - alert: LeaseholdMemberHeapNearlyFull
        expr: nodejs_heap_size_used_bytes / leasehold_heap_limit_bytes > 0.8
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its heap limit"
          runbook: docs/monitoring/runbook.md#member-heap-nearly-full
      - alert: LeaseholdClientOverShare
        expr: sum by (job, instance) (rate(leasehold_refusals_total{cause="share"}[1m])) > 1
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is throttling a client that exceeds its fair share"
          runbook: docs/monitoring/runbook.md#client-over-its-share
      - alert: LeaseholdSlowDisk
        expr: rate(leasehold_flush_seconds_sum[2m]) / rate(leasehold_flush_seconds_count[2m]) > 0.05
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }}: synced writes take {{ $value | humanizeDuration }} on average"
          runbook: docs/monitoring/runbook.md#slow-disk
      - alert: LeaseholdDiskFillingUp
        expr: predict_linear(leasehold_disk_free_bytes[6h], 24 * 3600) < 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "The disk of {{ $labels.instance }} is predicted to fill within 24 hours"
          runbook: docs/monitoring/runbook.md#disk-filling-up
      - alert: LeaseholdMemberLagging
        expr: max by (job) (leasehold_applied_index) - on (job) group_right () leasehold_applied_index > 100000
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanize }} log entries behind"
          runbook: docs/monitoring/runbook.md#member-lagging
      - alert: LeaseholdConnectionsRefused
        expr: sum by (job, instance, reason) (increase(leasehold_connections_refused_total[5m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is refusing connections (reason: {{ $labels.reason }})"
          runbook: docs/monitoring/runbook.md#connections-refused
      - alert: LeaseholdCertificateExpiresSoon
        expr: (leasehold_certificate_end_seconds > 0) - time() < 7 * 24 * 3600
        labels: { severity: ticket }
        annotations:
          summary: "A certificate in the chain of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          runbook: docs/monitoring/runbook.md#certificate-expiring
      - alert: LeaseholdEtcdCertificateExpiresSoon
        expr: leasehold_etcd_certificate_end_seconds - time() < 7 * 24 * 3600
        labels: { severity: ticket }
        annotations:
          summary: "A certificate that {{ $labels.instance }} needs to verify etcd expires in {{ $value | humanizeDuration }}"
          runbook: docs/monitoring/runbook.md#etcd-certificate-expiring
      - alert: LeaseholdEtcdEndpointFailing
        expr: leasehold_etcd_endpoints_failing > 0 and leasehold_etcd_up == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot use {{ $value }} of its etcd endpoints"
          runbook: docs/monitoring/runbook.md#etcd-endpoint-failing
      - alert: LeaseholdEtcdFileLarge
        expr: max by (job) (leasehold_etcd_file_ratio) > 0.8
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: the file of an etcd node is at {{ $value | humanizePercentage }} of its quota, and needs a defragmentation"
          runbook: docs/monitoring/runbook.md#etcd-file-large
      - alert: LeaseholdEtcdCompactionDenied
        expr: max by (job) (leasehold_etcd_compaction_denied) == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: etcd denies the compactions of --etcd-compact"
          runbook: docs/monitoring/runbook.md#etcd-compaction-denied
      - alert: LeaseholdPostgresVacuumBlocked
        expr: max by (job) (leasehold_postgres_vacuum_blocked) == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: vacuum does not remove dead rows, so the table in PostgreSQL keeps growing"
          runbook: docs/monitoring/runbook.md#postgresql-vacuum-blocked
      - alert: LeaseholdUsageTableBehind
        expr: max by (job) (leasehold_usage_table_lag_seconds) > 300
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: the usage table is {{ $value | humanizeDuration }} behind, so invoices wait"
          runbook: docs/monitoring/runbook.md#usage-table-behind
      - alert: LeaseholdUsageTableNoSchema
        expr: max by (job) (leasehold_usage_table_schema_missing) == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: a quota counts months, but the usage table has no schema"
          runbook: docs/monitoring/runbook.md#usage-table-has-no-schema
      - alert: LeaseholdPostgresFailoverFlagDiffers
        expr: min by (job) (leasehold_postgres_lossless_failover) < max by (job) (leasehold_postgres_lossless_failover)
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: only some members have --postgres-lossless-failover"
          runbook: docs/monitoring/runbook.md#postgresql-failover-flag-differs
      - alert: LeaseholdHistoryIncomplete
        expr: leasehold_history_missing_events > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} lacks {{ $value }} events of the history"
          runbook: docs/monitoring/runbook.md#history-incomplete
      - alert: LeaseholdEventLoopStalled
        expr: leasehold_loop_stall_seconds > 0.5
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "The event loop of {{ $labels.instance }} stalled for {{ $value | humanizeDuration }}"
          runbook: docs/monitoring/runbook.md#event-loop-stalls
      - alert: LeaseholdClockRunsFast
        expr: leasehold_cluster_pace > 1.01
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "Cluster time runs more than 1% faster than the clock of {{ $labels.instance }}"
          runbook: docs/monitoring/runbook.md#clock-running-fast
      - alert: LeaseholdClockDiffers
        expr: abs(leasehold_clock_offset_seconds) > 5
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the other members by {{ $value | humanizeDuration }}"
          runbook: docs/monitoring/runbook.md#clock-differs
      - alert: LeaseholdVoterUnreachable
        expr: leasehold_voters - leasehold_voters_live > 0 and leasehold_leading == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: the leader cannot reach {{ $value }} of the voters"
          runbook: docs/monitoring/runbook.md#voter-unreachable
      # Both ends must report it. A member that is down reports nothing, and has its own alert.
      - alert: LeaseholdPeerLinkDown
        expr: count by (job, link) (max by (job, link, peer) (leasehold_peer_link_up) == 0) == 2
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.link | reReplaceAll `,` ` and ` }} are running, but cannot reach each other"
          runbook: docs/monitoring/runbook.md#peer-link-down
      - alert: LeaseholdFrequentLeaderChanges
        expr: max by (job) (increase(leasehold_leader_changes_total[15m])) > 5
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: the leader changed {{ $value | humanize }} times in 15 minutes"
          runbook: docs/monitoring/runbook.md#leader-changes
      - alert: LeaseholdMemberRestarts
        expr: changes(process_start_time_seconds[30m]) > 2 and leasehold_ready
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} restarted {{ $value }} times in 30 minutes"
          runbook: docs/monitoring/runbook.md#member-restarts
      - alert: LeaseholdHighCpu
        expr: rate(process_cpu_seconds_total[5m]) > 0.9 and leasehold_ready
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanize }} CPU cores; its event loop can use only one"
          runbook: docs/monitoring/runbook.md#high-cpu
      - alert: LeaseholdPoolWorkersDown
        expr: >-
          max by (job, pool) (leasehold_pool_workers{state="down"})
          > 0.1 * max by (job, pool) (leasehold_pool_workers{state="up"})
          and max by (job, pool) (leasehold_pool_workers{state="down"})
          + max by (job, pool) (leasehold_pool_workers{state="up"}) > 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} workers of pool {{ $labels.pool }} are down"
          runbook: docs/monitoring/runbook.md#pool-workers-down
      - alert: LeaseholdPoolCrashLoop
        expr: max by (job, pool) (leasehold_pool_crash_loop and on (job, instance) leasehold_ready == 1) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: workers of pool {{ $labels.pool }} keep crashing after they restart"
          runbook: docs/monitoring/runbook.md#pool-crash-loop
      - alert: LeaseholdPoolWorkersWaiting
        expr: max by (job, pool) (leasehold_pool_workers{state="waiting"}) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} workers of pool {{ $labels.pool }} have joined but have no tenants"
          runbook: docs/monitoring/runbook.md#pool-workers-waiting
      - alert: LeaseholdStateBudgetNearlyUsed
        expr: max by (job) (leasehold_state_bytes / leasehold_state_budget_bytes) > 0.8
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: the state uses {{ $value | humanizePercentage }} of its budget"
          runbook: docs/monitoring/runbook.md#state-budget-nearly-used
      - alert: LeaseholdUsageBudgetNearlyUsed
        expr: max by (job) (leasehold_usage_bytes / leasehold_usage_budget_bytes) > 0.7
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: usage takes {{ $value | humanizePercentage }} of its budget"
          runbook: docs/monitoring/runbook.md#usage-budget-nearly-used
      - alert: LeaseholdPlansOrAnchorsNearMaximum
        expr: >-
          max by (job) (leasehold_key_plans / leasehold_key_plans_limit) > 0.8
          or max by (job) (leasehold_key_anchors / leasehold_key_anchors_limit) > 0.8
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: assigned plans or anchors are at {{ $value | humanizePercentage }} of their maximum; at 100%, new subscriptions fail"
          runbook: docs/monitoring/runbook.md#plans-or-anchors-near-maximum
      # Every member repeats the leader's report. The window bridges a leader change, after which it is briefly absent.
      - alert: LeaseholdTotalThrottling
        expr: max by (job, quota) (max_over_time(leasehold_quota_total_throttled_keys[2m])) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: the total of quota {{ $labels.quota }} throttles {{ $value }} of its keys"
          runbook: docs/monitoring/runbook.md#total-throttling
      # The gauge counts since process start, and `increase` allows for a restart. One spike ends before `for` does.
      - alert: LeaseholdQuotaKeysEvicted
        expr: max by (job) (increase(leasehold_quota_keys_evicted[5m])) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }} evicted {{ $value | humanize }} per-key buckets in 5 minutes, whose keys can exceed their rates"
          runbook: docs/monitoring/runbook.md#quota-keys-evicted
      - alert: LeaseholdBackupMissing
        expr: min by (job) (leasehold_backup_age_seconds) > 26 * 3600
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }} has had no backup for {{ $value | humanizeDuration }}"
          runbook: docs/monitoring/runbook.md#backup-missing
      - alert: LeaseholdJwtKeysStale
        expr: leasehold_jwt_issuers_failing > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot refresh the keys of {{ $value }} of its JWT issuers"
          runbook: docs/monitoring/runbook.md#jwt-keys-stale

      # Jobs, leaders and partition groups. name="(other)" stands for all that the metrics do not name.
      # Members that are not ready are ignored, because their records may be old. The error and the holder are looked
      # up for the summary: as labels, they would restart the alert whenever they change.
      # Work without an end is failing for 5 minutes after it has restarted, so `for` must be well above that. A deploy
      # clears the status until the work fails again, which `keep_firing_for` bridges.
      - alert: LeaseholdJobFailing
        expr: >-
          max by (job, name) (leasehold_job_problem{kind="job",problem="failing"}
          and on (job, instance) leasehold_ready == 1) > 0
        for: 10m
        keep_firing_for: 3m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: job {{ $labels.name }} is failing{{ with printf `topk(1, leasehold_job_last_failure_seconds{job=%q,name=%q})` $labels.job $labels.name | query }}: {{ first . | label `error` }} on {{ first . | label `holder` }}{{ end }}"
          runbook: docs/monitoring/runbook.md#job-failing
      - alert: LeaseholdLeaderOrPartitionsFailing
        expr: >-
          max by (job, name) (leasehold_job_problem{kind!="job",problem="failing"}
          and on (job, instance) leasehold_ready == 1) > 0
        for: 10m
        keep_firing_for: 3m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: the leader or partitions of {{ $labels.name }} keep failing{{ with printf `topk(1, leasehold_job_last_failure_seconds{job=%q,name=%q})` $labels.job $labels.name | query }}: {{ first . | label `error` }} on {{ first . | label `holder` }}{{ end }}"
          runbook: docs/monitoring/runbook.md#leader-or-partitions-failing
      - alert: LeaseholdPartitionWorkersFailing
        expr: >-
          max by (job, name) (leasehold_job_problem{problem="workers_failing"}
          and on (job, instance) leasehold_ready == 1) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: workers of {{ $labels.name }} keep crashing or failing{{ with printf `topk(1, leasehold_job_last_failure_seconds{job=%q,name=%q})` $labels.job $labels.name | query }}: {{ first . | label `error` }} on {{ first . | label `holder` }}{{ end }}"
          runbook: docs/monitoring/runbook.md#partition-workers-failing
      - alert: LeaseholdJobOverdue
        expr: >-
          max by (job, name) (leasehold_job_problem{problem="overdue"}
          and on (job, instance) leasehold_ready == 1) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: job {{ $labels.name }} has not succeeded within its expected interval, or its scheduled run has not started"
          runbook: docs/monitoring/runbook.md#job-overdue
      - alert: LeaseholdLeaderOrPartitionsUnowned
        expr: >-
          max by (job, name) (leasehold_job_problem{problem="unowned"}
          and on (job, instance) leasehold_ready == 1) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: nobody runs the leader or some partitions of {{ $labels.name }}"
          runbook: docs/monitoring/runbook.md#leader-or-partitions-unowned
      - alert: LeaseholdOutcomeRecordsNearMaximum
        expr: max by (job) (leasehold_outcome_records_in_use / leasehold_outcome_records_limit) > 0.9
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: outcome records in use are at {{ $value | humanizePercentage }} of their maximum; at 100%, new jobs get none"
          runbook: docs/monitoring/runbook.md#outcome-records-near-maximum
