# Alert rules for Prometheus. MoonDown expects "moon" in the name of the scrape job.
groups:
  - name: moon
    rules:
      # The nodes decide what is a problem. The manual's list of problems has each code with its remedy.
      - alert: MoonOutage
        # The range bridges short recoveries. It can be empty if scrapes are over 30 seconds apart.
        expr: moon_problem{severity="critical"} or max_over_time(moon_problem{severity="critical"}[30s])
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Requests fail or wait: {{ $labels.instance }} reports {{ $labels.code }}. `moonctl health` names the remedy."
      - alert: MoonDegraded
        expr: moon_problem{severity="warning"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }}. `moonctl health` names the remedy."
      - alert: MoonNeedsAttention
        expr: moon_problem{severity="notice"}
        for: 3m # An archive that is behind has a gap five minutes after its notice.
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }}. `moonctl health` names the remedy."
      # These need a view from outside, a history, or a policy that only you can choose.
      - alert: MoonDown
        expr: up{job=~".*moon.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes. See its log."
      - alert: MoonNotReady
        expr: avg_over_time(moon_ready[10m]) < 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} was not ready for most of ten minutes. `moonctl health` says why."
      - alert: MoonRestarting
        expr: changes(moon_start_time_seconds[30m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps restarting. See its log, and `moonctl doctor` for its memory limit."
      - alert: MoonSlowCommands
        expr: histogram_quantile(0.99, sum without (cmd) (rate(moon_command_duration_seconds_bucket[5m]))) > 0.016
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes over 16 ms for one command in a hundred. See SLOWLOG GET."
      - alert: MoonNeverBackedUp
        expr: moon_backup_age_seconds == -1 unless moon_site_standby == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has never been backed up. Run `moonctl backup create`."
