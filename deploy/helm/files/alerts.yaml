# Alert rules for Prometheus. MoonDown expects "moon" in the name of the scrape job.
groups:
  - name: moon
    rules:
      # The nodes decide what is a problem. The manual's list of problems has each code with its remedy.
      - alert: MoonOutage
        expr: max_over_time(moon_problem{severity="critical"}[30s])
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
