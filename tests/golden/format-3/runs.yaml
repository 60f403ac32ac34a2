job: cached
outputs: { rows: "${{ steps.load.rows }}" }
steps:
  load:
    run: x
    environment: { OUT_rows: 7 }
    outputs: { rows: number }
    artifacts: [out/]
    cache: { for: 7d }
---
job: web
cleanup_timeout: 10m
budget: { cost: 2, tokens: 50000, warn: [40%], else: approve }
steps:
  ask:
    image: "a:1"
    run: x
    warm: true
    budget: { cost: 2 }
    estimate: { cost: 0.5 }
    questions: { keep: { type: number, default: 30, timeout: 1h } }
  tidy: { needs: { ask: ended }, run: x }
---
job: daily
trigger:
  cron: "30 0 * * *"
  zone: Europe/Berlin
  from: 2023-01-01T00:00:00Z
  until: 2030-12-31
  pause_after: 5
concurrency: daily
steps:
  try: { run: x, environment: { FAILS: 1 }, allow_failure: true }
  tidy: { needs: try, run: x }
on_failure: { webhook: { secret: password }, local: true }
---
job: build
trigger: { push: shop }
steps: { it: { run: x, checkout: true } }
---
job: forward
trigger: { topic: orders }
steps:
  it: { publish: { topic: news, body: { ok: true }, subject: news.shop, key: a, id: b, delay: 5m } }
---
job: timed
trigger: { every: 1h }
steps:
  a: { run: "echo ${{ trigger.time }}", when: "false" }
  ask: { gate: approve, when: "false" }
  b: { needs: { a: succeeded, ask: succeeded }, run: x }
