job: signoff
steps: { ok: { gate: approve, timeout: 2s, else: skip } }
---
job: top
steps:
  ask: { job: signoff }
  ship: { needs: { ask: passed }, run: x }
---
job: daily
project: shop
trigger: { cron: "0 0 * * *" }
steps: { it: { publish: { topic: orders, body: { ok: true } } } }
---
job: after-event
project: shop
trigger: { event: completed, job: daily }
steps: { it: { run: "echo ${{ trigger.time }}" } }
---
job: after-message
project: shop
trigger: { topic: orders }
steps: { it: { run: "echo ${{ trigger.time }}" } }
---
job: long
outputs: { id: "${{ steps.it.id }}" }
steps:
  it:
    run: x
    environment: { LONG: { var: long }, OUT_id: "12345678901234567890123" }
    outputs: { id: number }
