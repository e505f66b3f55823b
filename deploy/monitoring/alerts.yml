# Prometheus alert rules for one or more members, which must be scraped under the job "consortium".
# docs/operate/alerts.md says what to do about each alert.
#
# A member judges its own problems, so `consortium status --check` shows the same ones. These rules
# add how long a problem must last, and what only a history of scrapes can show.
groups:
  - name: consortium
    rules:
      - alert: ConsortiumNotResponding
        expr: up{job="consortium"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape the member at {{ $labels.instance }}.
          runbook: docs/operate/alerts.md#consortiumnotresponding

      # Each recovery resets the other alerts. One outage cannot fire this one, because its two
      # changes are visible for at most 20 minutes in a row.
      - alert: ConsortiumFlapping
        expr: changes(up{job="consortium"}[10m]) > 0 or changes(consortium_ready[10m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The member at {{ $labels.instance }} keeps failing and recovering.
          runbook: docs/operate/alerts.md#consortiumflapping

      - alert: ConsortiumMemberUnreachable
        expr: consortium_member_unreachable_since_timestamp_seconds
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.name }} has been unreachable from {{ $labels.instance }} since
            {{ $value | humanizeTimestamp }}.
          runbook: docs/operate/alerts.md#consortiummemberunreachable

      # Dropping the label keeps the alert pending while a member moves between these states.
      - alert: ConsortiumMemberFailing
        expr: >-
          count without (state)
          (consortium_member_state{state=~"behind|starting|not_voting|faulty"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.name }} is behind, starting, not voting or faulty, as seen from
            {{ $labels.instance }}.
          runbook: docs/operate/alerts.md#consortiummemberfailing

      # In every ten minutes, the member has had several states, and one of them was a failure.
      - alert: ConsortiumMemberFlapping
        expr: >-
          count without (state) (present_over_time(consortium_member_state[10m])) > 1
          and count without (state)
          (present_over_time(consortium_member_state{state!~"up|connecting|unlinked"}[10m]))
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.name }} keeps failing and changing its state, as seen from
            {{ $labels.instance }}.
          runbook: docs/operate/alerts.md#consortiummemberflapping

      # A ledger of fewer than four members tolerates no failure even when it is healthy. The ranges
      # keep the alert pending if a member recovers only briefly.
      - alert: ConsortiumNoFailureToSpare
        expr: >-
          min_over_time(consortium_failures_survivable[2m]) == 0
          and max_over_time(consortium_committee_failed[2m]) > 0
          and max_over_time(consortium_has_quorum[2m]) == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: One more failure may stop the ledger of {{ $labels.instance }}.
          runbook: docs/operate/alerts.md#consortiumnofailuretospare

      # In a large ledger, a member has no link to most of the committee and so cannot count its
      # failures. The check "view" still fails if that member is cut off, or if the view is dead.
      - alert: ConsortiumNoQuorum
        expr: >-
          min without (check) (consortium_has_quorum or consortium_ready_check{check="view"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            The member at {{ $labels.instance }} reaches no quorum, so it cannot commit
            transactions.
          runbook: docs/operate/alerts.md#consortiumnoquorum

      - alert: ConsortiumNotCommitting
        expr: sum without (kind, level) (consortium_problems{kind="not_committing"}) > 0
        labels: {severity: critical}
        annotations:
          summary: Transactions are waiting at {{ $labels.instance }}, but no block is certified.
          runbook: docs/operate/alerts.md#consortiumnotcommitting

      - alert: ConsortiumHalted
        expr: consortium_halted == 1
        labels: {severity: critical}
        annotations:
          summary: The member at {{ $labels.instance }} has stopped voting.
          runbook: docs/operate/alerts.md#consortiumhalted

      - alert: ConsortiumNotReady
        expr: consortium_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The member at {{ $labels.instance }} is not ready to serve requests.
          runbook: docs/operate/alerts.md#consortiumnotready

      - alert: ConsortiumSlowCommits
        expr: sum without (kind, level) (consortium_problems{kind="slow_commits"}) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            More than 1% of the submissions to {{ $labels.instance }} take longer than 2 seconds.
          runbook: docs/operate/alerts.md#consortiumslowcommits

      - alert: ConsortiumDiskLow
        expr: >-
          consortium_disk_free_bytes
          and ignoring (kind, level) consortium_problems{kind="disk"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} has only {{ $value | humanize1024 }}B free.
          runbook: docs/operate/alerts.md#consortiumdisklow

      - alert: ConsortiumCertificateExpiring
        expr: >-
          consortium_certificate_expiry_timestamp_seconds < time() + 14 * 86400
          unless consortium_certificate_renewal_timestamp_seconds > time()
        labels: {severity: warning}
        annotations:
          summary: >-
            The certificate of {{ $labels.instance }} is valid only until
            {{ $value | humanizeTimestamp }}.
          runbook: docs/operate/alerts.md#consortiumcertificateexpiring

      - alert: ConsortiumTokenExpiring
        expr: consortium_token_renewal_timestamp_seconds < time()
        labels: {severity: warning}
        annotations:
          summary: A token or client certificate for {{ $labels.instance }} expires soon.
          runbook: docs/operate/alerts.md#consortiumtokenexpiring

      - alert: ConsortiumClockOffset
        expr: >-
          abs(consortium_clock_ahead_seconds) * on (job, instance, member) group_left (name)
          (consortium_member_clock_off == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The clocks of {{ $labels.name }} and {{ $labels.instance }} differ by
            {{ $value | humanizeDuration }}.
          runbook: docs/operate/alerts.md#consortiumclockoffset

      - alert: ConsortiumFaultObserved
        expr: increase(consortium_faults_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            The member at {{ $labels.instance }} has observed a fault of the kind
            {{ $labels.kind }}.
          runbook: docs/operate/alerts.md#consortiumfaultobserved

      # One member can propose anything, and a consent to an upgrade can be neither withdrawn nor
      # rejected. Unless more than f members support a decision, it therefore counts only for a day.
      - alert: ConsortiumDecisionWaiting
        expr: >-
          consortium_decisions_supported
          + (consortium_ballots_waiting > bool min_over_time(consortium_ballots_waiting[1d]))
          + (consortium_upgrades_waiting > bool min_over_time(consortium_upgrades_waiting[1d])) > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: A ballot or an upgrade is waiting for the operator of {{ $labels.instance }}.
          runbook: docs/operate/alerts.md#consortiumdecisionwaiting

      # A job that is restarted after each failure looks healthy in between.
      - alert: ConsortiumJobFailing
        expr: min_over_time(consortium_job_healthy[90s]) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The job {{ $labels.id }} of {{ $labels.instance }} has stopped, hangs or lags.
          runbook: docs/operate/alerts.md#consortiumjobfailing

      # The deadline passes when a request for a stamp fails, or the newest stamp is too old.
      - alert: ConsortiumTimeStampOverdue
        expr: consortium_archive_stamp_deadline_age_seconds > 3600
        labels: {severity: warning}
        annotations:
          summary: The job {{ $labels.id }} of {{ $labels.instance }} obtains no time stamps.
          runbook: docs/operate/alerts.md#consortiumtimestampoverdue

      # ConsortiumJobFailing has fired long before. This one escalates, because members prune events.
      - alert: ConsortiumDeliveryBlocked
        expr: consortium_deliver_blocked_seconds > 3600
        labels: {severity: critical}
        annotations:
          summary: The job {{ $labels.id }} of {{ $labels.instance }} has been blocked for an hour.
          runbook: docs/operate/alerts.md#consortiumdeliveryblocked

      - alert: ConsortiumTableNotShared
        expr: consortium_share_table_problems > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The job {{ $labels.id }} of {{ $labels.instance }} cannot share a table.
          runbook: docs/operate/alerts.md#consortiumtablenotshared

      - alert: ConsortiumCopiesPaused
        expr: consortium_apply_paused_members > 0
        for: 15m
        labels: {severity: info}
        annotations:
          summary: The job {{ $labels.id }} of {{ $labels.instance }} has paused a partner.
          runbook: docs/operate/alerts.md#consortiumcopiespaused

      # The kinds that are left out have alerts of their own.
      - alert: ConsortiumNeedsAttention
        expr: consortium_warnings{kind!~"certificate|disk|job|token"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The member at {{ $labels.instance }} has a warning about {{ $labels.kind }}.
          runbook: docs/operate/alerts.md#consortiumneedsattention
