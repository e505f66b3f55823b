# Tests of the alert rules: promtool test rules alerts.test.yml
# Each rule is evaluated at a time when it must be silent, and at a time when it must fire.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: up{instance="alice:7200", job="consortium"}
        values: 1x9 0x30
    alert_rule_test:
      - {alertname: ConsortiumNotResponding, eval_time: 10m}
      - alertname: ConsortiumNotResponding
        eval_time: 11m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: critical}
            exp_annotations:
              summary: Prometheus cannot scrape the member at alice:7200.
              runbook: docs/operate/alerts.md#consortiumnotresponding

  - interval: 1m
    input_series:
      - series: >-
          consortium_member_unreachable_since_timestamp_seconds{
          instance="alice:7200", job="consortium", name="dave"}
        values: _x10 590x30
    alert_rule_test:
      - {alertname: ConsortiumMemberUnreachable, eval_time: 10m}
      - alertname: ConsortiumMemberUnreachable
        eval_time: 11m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: warning, name: dave}
            exp_annotations:
              summary: >-
                dave has been unreachable from alice:7200 since 1970-01-01 00:09:50 +0000 UTC.
              runbook: docs/operate/alerts.md#consortiummemberunreachable

  - interval: 1m
    input_series:
      - series: >-
          consortium_member_state{
          instance="alice:7200", job="consortium", name="dave", state="starting"}
        values: 1x4 stale
      - series: >-
          consortium_member_state{
          instance="alice:7200", job="consortium", name="dave", state="behind"}
        values: _x5 1x30
      - series: >-
          consortium_member_state{
          instance="alice:7200", job="consortium", name="erin", state="unlinked"}
        values: 1x30
      - series: >-
          consortium_member_state{
          instance="alice:7200", job="consortium", name="bob", state="up"}
        values: 1x30
    alert_rule_test:
      - {alertname: ConsortiumMemberFailing, eval_time: 9m}
      - alertname: ConsortiumMemberFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: warning, name: dave}
            exp_annotations:
              summary: dave is behind, starting, not voting or faulty, as seen from alice:7200.
              runbook: docs/operate/alerts.md#consortiummemberfailing

  - interval: 1m
    input_series:
      - series: consortium_failures_survivable{instance="alice:7200", job="consortium"}
        values: 0x40
      - series: consortium_committee_failed{instance="alice:7200", job="consortium"}
        values: 0x19 1x20
      - series: consortium_has_quorum{instance="alice:7200", job="consortium"}
        values: 1x40
    alert_rule_test:
      - {alertname: ConsortiumNoFailureToSpare, eval_time: 34m}
      - alertname: ConsortiumNoFailureToSpare
        eval_time: 35m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: critical}
            exp_annotations:
              summary: One more failure may stop the ledger of alice:7200.
              runbook: docs/operate/alerts.md#consortiumnofailuretospare

  - interval: 1m
    input_series:
      - series: consortium_has_quorum{instance="alice:7200", job="consortium"}
        values: 1x9 0x4 1x30
      - series: consortium_ready_check{instance="alice:7200", job="consortium", check="view"}
        values: 1x19 0x20
      - series: consortium_ready_check{instance="alice:7200", job="consortium", check="level"}
        values: 0x40
    alert_rule_test:
      - {alertname: ConsortiumNoQuorum, eval_time: 10m}
      - alertname: ConsortiumNoQuorum
        eval_time: 11m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: critical}
            exp_annotations:
              summary: The member at alice:7200 reaches no quorum, so it cannot commit transactions.
              runbook: docs/operate/alerts.md#consortiumnoquorum
      - {alertname: ConsortiumNoQuorum, eval_time: 20m}
      - alertname: ConsortiumNoQuorum
        eval_time: 21m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: critical}
            exp_annotations:
              summary: The member at alice:7200 reaches no quorum, so it cannot commit transactions.
              runbook: docs/operate/alerts.md#consortiumnoquorum

  - interval: 1m
    input_series:
      - series: >-
          consortium_problems{
          instance="alice:7200", job="consortium", kind="not_committing", level="critical"}
        values: 0x22 1x10
    alert_rule_test:
      - {alertname: ConsortiumNotCommitting, eval_time: 22m}
      - alertname: ConsortiumNotCommitting
        eval_time: 23m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: critical}
            exp_annotations:
              summary: Transactions are waiting at alice:7200, but no block is certified.
              runbook: docs/operate/alerts.md#consortiumnotcommitting

  - interval: 1m
    input_series:
      - series: consortium_halted{instance="alice:7200", job="consortium"}
        values: 0x9 1x30
    alert_rule_test:
      - {alertname: ConsortiumHalted, eval_time: 9m}
      - alertname: ConsortiumHalted
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: critical}
            exp_annotations:
              summary: The member at alice:7200 has stopped voting.
              runbook: docs/operate/alerts.md#consortiumhalted

  - interval: 1m
    input_series:
      - series: consortium_ready{instance="alice:7200", job="consortium"}
        values: 0x2 1x6 0x30
    alert_rule_test:
      - {alertname: ConsortiumNotReady, eval_time: 14m}
      - alertname: ConsortiumNotReady
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: warning}
            exp_annotations:
              summary: The member at alice:7200 is not ready to serve requests.
              runbook: docs/operate/alerts.md#consortiumnotready

  - interval: 1m
    input_series:
      - series: >-
          consortium_problems{
          instance="alice:7200", job="consortium", kind="slow_commits", level="warning"}
        values: 0x19 1x30
    alert_rule_test:
      - {alertname: ConsortiumSlowCommits, eval_time: 19m}
      - alertname: ConsortiumSlowCommits
        eval_time: 40m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: warning}
            exp_annotations:
              summary: More than 1% of the submissions to alice:7200 take longer than 2 seconds.
              runbook: docs/operate/alerts.md#consortiumslowcommits

  - interval: 1m
    input_series:
      - series: consortium_disk_free_bytes{instance="alice:7200", job="consortium"}
        values: 21474836480x9 5368709120x30
      - series: >-
          consortium_problems{instance="alice:7200", job="consortium", kind="disk", level="warning"}
        values: 0x9 1x30
    alert_rule_test:
      - {alertname: ConsortiumDiskLow, eval_time: 14m}
      - alertname: ConsortiumDiskLow
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: warning}
            exp_annotations:
              summary: The disk of alice:7200 has only 5GiB free.
              runbook: docs/operate/alerts.md#consortiumdisklow

  - interval: 1m
    input_series:
      - series: >-
          consortium_certificate_expiry_timestamp_seconds{
          instance="alice:7200", job="consortium"}
        values: 1210170x30
      # Bob's certificate lasts for six days, and is not due for renewal yet.
      - series: consortium_certificate_expiry_timestamp_seconds{instance="bob:7200"}
        values: 518400x30
      - series: consortium_certificate_renewal_timestamp_seconds{instance="bob:7200"}
        values: 432000x30
      - series: consortium_token_renewal_timestamp_seconds{instance="bob:7200"}
        values: 570x30
    alert_rule_test:
      - {alertname: ConsortiumTokenExpiring, eval_time: 9m}
      - alertname: ConsortiumTokenExpiring
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: "bob:7200", severity: warning}
            exp_annotations:
              summary: A token or client certificate for bob:7200 expires soon.
              runbook: docs/operate/alerts.md#consortiumtokenexpiring
      - {alertname: ConsortiumCertificateExpiring, eval_time: 9m}
      - alertname: ConsortiumCertificateExpiring
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: warning}
            exp_annotations:
              summary: >-
                The certificate of alice:7200 is valid only until 1970-01-15 00:09:30 +0000 UTC.
              runbook: docs/operate/alerts.md#consortiumcertificateexpiring

  - interval: 1m
    input_series:
      - series: >-
          consortium_clock_ahead_seconds{
          instance="alice:7200", job="consortium", member="4c71"}
        values: 1x9 -90x30
      - series: >-
          consortium_member_clock_off{
          instance="alice:7200", job="consortium", member="4c71", name="dave"}
        values: 0x9 1x30
    alert_rule_test:
      - {alertname: ConsortiumClockOffset, eval_time: 14m}
      - alertname: ConsortiumClockOffset
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              {instance: "alice:7200", job: consortium, severity: warning, member: 4c71, name: dave}
            exp_annotations:
              summary: The clocks of dave and alice:7200 differ by 1m 30s.
              runbook: docs/operate/alerts.md#consortiumclockoffset

  - interval: 1m
    input_series:
      - series: >-
          consortium_faults_total{
          instance="alice:7200", job="consortium", kind="equivocation"}
        values: 0x9 1x30
    alert_rule_test:
      - {alertname: ConsortiumFaultObserved, eval_time: 9m}
      - alertname: ConsortiumFaultObserved
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              {instance: "alice:7200", job: consortium, severity: warning, kind: equivocation}
            exp_annotations:
              summary: The member at alice:7200 has observed a fault of the kind equivocation.
              runbook: docs/operate/alerts.md#consortiumfaultobserved

  - interval: 1m
    input_series:
      - series: consortium_ballots_waiting{instance="alice:7200", job="consortium"}
        values: 0x9 1x70
      - series: consortium_upgrades_waiting{instance="alice:7200", job="consortium"}
        values: 0x80
      - series: consortium_decisions_supported{instance="alice:7200", job="consortium"}
        values: 0x80
    alert_rule_test:
      - {alertname: ConsortiumDecisionWaiting, eval_time: 69m}
      - alertname: ConsortiumDecisionWaiting
        eval_time: 70m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: info}
            exp_annotations:
              summary: A ballot or an upgrade is waiting for the operator of alice:7200.
              runbook: docs/operate/alerts.md#consortiumdecisionwaiting

  # One member consents to an upgrade, and a second one consents after 26 hours.
  - interval: 5m
    input_series:
      - series: consortium_ballots_waiting{instance="alice:7200", job="consortium"}
        values: 0x340
      - series: consortium_upgrades_waiting{instance="alice:7200", job="consortium"}
        values: 0 1x339
      - series: consortium_decisions_supported{instance="alice:7200", job="consortium"}
        values: 0x311 1x28
    alert_rule_test:
      - alertname: ConsortiumDecisionWaiting
        eval_time: 23h
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: info}
            exp_annotations:
              summary: A ballot or an upgrade is waiting for the operator of alice:7200.
              runbook: docs/operate/alerts.md#consortiumdecisionwaiting
      - {alertname: ConsortiumDecisionWaiting, eval_time: 25h}
      - alertname: ConsortiumDecisionWaiting
        eval_time: 28h
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: info}
            exp_annotations:
              summary: A ballot or an upgrade is waiting for the operator of alice:7200.
              runbook: docs/operate/alerts.md#consortiumdecisionwaiting

  # Dave fails every nine minutes, but never for long enough to fire another alert. Bob has one
  # outage, Carol is down for good, and the link to Erin is needed only at times.
  - interval: 1m
    input_series:
      - series: >-
          consortium_member_state{
          instance="alice:7200", job="consortium", name="dave", state="up"}
        values: 1 stale _x7 1 stale _x7 1 stale _x7 1 stale _x7
      - series: >-
          consortium_member_state{
          instance="alice:7200", job="consortium", name="dave", state="behind"}
        values: stale 1x7 stale 1x7 stale 1x7 stale 1x7
      - series: >-
          consortium_member_state{
          instance="alice:7200", job="consortium", name="bob", state="up"}
        values: 1 stale _x8 1x30
      - series: >-
          consortium_member_state{
          instance="alice:7200", job="consortium", name="bob", state="unreachable"}
        values: _ 1x8 stale
      - series: >-
          consortium_member_state{
          instance="alice:7200", job="consortium", name="carol", state="unreachable"}
        values: 1x40
      - series: >-
          consortium_member_state{
          instance="alice:7200", job="consortium", name="erin", state="up"}
        values: 1 stale _x7 1 stale _x7 1 stale _x7 1 stale _x7
      - series: >-
          consortium_member_state{
          instance="alice:7200", job="consortium", name="erin", state="unlinked"}
        values: stale 1x7 stale 1x7 stale 1x7 stale 1x7
    alert_rule_test:
      - {alertname: ConsortiumMemberFailing, eval_time: 35m}
      - {alertname: ConsortiumMemberFlapping, eval_time: 30m}
      - alertname: ConsortiumMemberFlapping
        eval_time: 31m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: warning, name: dave}
            exp_annotations:
              summary: dave keeps failing and changing its state, as seen from alice:7200.
              runbook: docs/operate/alerts.md#consortiummemberflapping

  # Alice's member crashes every five minutes, and Bob's is unready as often. Carol's has one
  # outage.
  - interval: 1m
    input_series:
      - series: up{instance="alice:7200", job="consortium"}
        values: 1x3 0 1x3 0 1x3 0 1x3 0 1x3 0 1x3 0 1x3 0
      - series: consortium_ready{instance="bob:7200", job="consortium"}
        values: 1x3 0 1x3 0 1x3 0 1x3 0 1x3 0 1x3 0 1x3 0
      - series: up{instance="carol:7200", job="consortium"}
        values: 1x3 0x8 1x30
    alert_rule_test:
      - {alertname: ConsortiumFlapping, eval_time: 33m}
      - alertname: ConsortiumFlapping
        eval_time: 34m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: warning}
            exp_annotations:
              summary: The member at alice:7200 keeps failing and recovering.
              runbook: docs/operate/alerts.md#consortiumflapping
          - exp_labels: {instance: "bob:7200", job: consortium, severity: warning}
            exp_annotations:
              summary: The member at bob:7200 keeps failing and recovering.
              runbook: docs/operate/alerts.md#consortiumflapping

  # A member that recovers for one minute in five does not reset the alert.
  - interval: 1m
    input_series:
      - series: consortium_failures_survivable{instance="alice:7200", job="consortium"}
        values: 0x3 1 0x3 1 0x3 1 0x3 1
      - series: consortium_committee_failed{instance="alice:7200", job="consortium"}
        values: 1x3 0 1x3 0 1x3 0 1x3 0
      - series: consortium_has_quorum{instance="alice:7200", job="consortium"}
        values: 1x19
    alert_rule_test:
      - alertname: ConsortiumNoFailureToSpare
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", job: consortium, severity: critical}
            exp_annotations:
              summary: One more failure may stop the ledger of alice:7200.
              runbook: docs/operate/alerts.md#consortiumnofailuretospare

  - interval: 1m
    input_series:
      - series: consortium_job_healthy{instance="alice:7200", id="archive-backups"}
        values: 0 1 0 1 0 1 0 1 0
      - series: consortium_job_healthy{instance="bob:7200", id="archive-backups"}
        values: 1x9
    alert_rule_test:
      - {alertname: ConsortiumJobFailing, eval_time: 4m}
      - alertname: ConsortiumJobFailing
        eval_time: 5m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", id: archive-backups, severity: warning}
            exp_annotations:
              summary: The job archive-backups of alice:7200 has stopped, hangs or lags.
              runbook: docs/operate/alerts.md#consortiumjobfailing

  - interval: 1m
    input_series:
      - series: consortium_archive_stamp_deadline_age_seconds{instance="alice:7200", id="archive-backups"}
        values: 0+60x62 0
    alert_rule_test:
      - {alertname: ConsortiumTimeStampOverdue, eval_time: 60m}
      - alertname: ConsortiumTimeStampOverdue
        eval_time: 61m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", id: archive-backups, severity: warning}
            exp_annotations:
              summary: The job archive-backups of alice:7200 obtains no time stamps.
              runbook: docs/operate/alerts.md#consortiumtimestampoverdue
      - {alertname: ConsortiumTimeStampOverdue, eval_time: 63m}

  - interval: 1m
    input_series:
      - series: consortium_deliver_blocked_seconds{instance="alice:7200", id="deliver-erp"}
        values: 0+60x62 0
    alert_rule_test:
      - {alertname: ConsortiumDeliveryBlocked, eval_time: 60m}
      - alertname: ConsortiumDeliveryBlocked
        eval_time: 61m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", id: deliver-erp, severity: critical}
            exp_annotations:
              summary: The job deliver-erp of alice:7200 has been blocked for an hour.
              runbook: docs/operate/alerts.md#consortiumdeliveryblocked
      - {alertname: ConsortiumDeliveryBlocked, eval_time: 63m}

  - interval: 1m
    input_series:
      - series: consortium_share_table_problems{instance="alice:7200", id="share-erp"}
        values: 0 1x9
    alert_rule_test:
      - {alertname: ConsortiumTableNotShared, eval_time: 5m}
      - alertname: ConsortiumTableNotShared
        eval_time: 6m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", id: share-erp, severity: warning}
            exp_annotations:
              summary: The job share-erp of alice:7200 cannot share a table.
              runbook: docs/operate/alerts.md#consortiumtablenotshared

  - interval: 1m
    input_series:
      - series: consortium_apply_paused_members{instance="alice:7200", id="apply-erp"}
        values: 1x20
      - series: consortium_apply_paused_members{instance="bob:7200", id="apply-erp"}
        values: 0x20
    alert_rule_test:
      - {alertname: ConsortiumCopiesPaused, eval_time: 14m}
      - alertname: ConsortiumCopiesPaused
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", id: apply-erp, severity: info}
            exp_annotations:
              summary: The job apply-erp of alice:7200 has paused a partner.
              runbook: docs/operate/alerts.md#consortiumcopiespaused

  - interval: 1m
    input_series:
      - series: consortium_warnings{instance="alice:7200", kind="quota"}
        values: 1x9
      - series: consortium_warnings{instance="bob:7200", kind="quota"}
        values: 0x9
      - series: consortium_warnings{instance="bob:7200", kind="disk"}
        values: 1x9
    alert_rule_test:
      - {alertname: ConsortiumNeedsAttention, eval_time: 4m}
      - alertname: ConsortiumNeedsAttention
        eval_time: 5m
        exp_alerts:
          - exp_labels: {instance: "alice:7200", kind: quota, severity: warning}
            exp_annotations:
              summary: The member at alice:7200 has a warning about quota.
              runbook: docs/operate/alerts.md#consortiumneedsattention
