groups:
- name: notes
  rules:
  - alert: SlowResponses
    expr: histogram_quantile(0.9, sum by (le) (rate(orch_proxy_response_seconds_bucket[5m]))) > 1
    for: 5m
    annotations: { summary: A tenth of the requests take more than a second }
