# The agent of the test fails the first FAILS attempts of a cell, never ends one with HANGS, and
# reports OUT_x as output x.
job: release
inputs:
  tag: { default: latest, choices: [latest, "1.4"] }
  ship: { type: boolean, default: true }
  shards: { type: number, default: 3 }
  extra: { type: json, default: { a: [1, 2.5, null] } }
on_failure: { webhook: "https://chat.example.org/hook" }
steps:
  build:
    image: "builder:3"
    run: "make ${{ inputs.tag }}"
    environment: { OUT_digest: "d-${{ run.number }}", OUT_list: '["x","y"]', DB: { var: db/host } }
    outputs: { digest: string, list: json }
    artifacts: [dist/]
    heartbeat: 5m
    timeout: 1h
  test:
    needs: build
    matrix: { os: [a, b], shard: "${{ inputs.shards }}" }
    max_parallel: 4
    image: "t:${{ matrix.os }}"
    environment: { FAILS: "${{ matrix.shard }}", OUT_n: "${{ matrix.shard }}" }
    outputs: { n: number }
    artifacts: [report]
    retry: { attempts: 3, delay: 1s..4s, on: [exit, oom] }
  report:
    needs: [test, build]
    matrix: { i: "${{ size(steps.test) }}" }
    concurrency: { group: "g-${{ steps.test[matrix.i].status }}", max: 2 }
    run: "echo ${{ steps.test[matrix.i].n }} ${{ steps.build.digest }}"
  each:
    needs: build
    matrix: { item: "${{ steps.build.list }}" }
    run: "echo ${{ matrix.item }}"
  nested: { needs: each, job: inner, set: { x: "${{ steps.build.digest }}" } }
  beside: { needs: build, job: inner, set: { x: beside } }
  none: { needs: build, matrix: { i: "${{ 0 }}" }, run: "true" }
  approve:
    needs: [report, nested, beside, none]
    gate: approve
    from: [operator]
    answers: { size: number }
    timeout: 1h
  ship:
    needs: approve
    when: "inputs.ship && steps.approve.size > 1"
    job: shop
    set: { image: "shop:${{ steps.build.digest }}", replicas: "${{ steps.approve.size }}" }
  load: { needs: approve, job: load, set: { environment: { A: 1 } }, timeout: 1h }
  clean: { needs: { ship: ended }, command: rm }
  alarm: { needs: { test: failed }, command: bell }
---
job: inner
inputs: { x: string }
steps:
  one: { matrix: { i: [1, 2] }, run: "echo ${{ inputs.x }} ${{ matrix.i }}", concurrency: db }
  two: { needs: one, job: leaf }
---
job: leaf
steps: { nap: { gate: sleep, for: 2s } }
---
job: shop
image: "shop:1"
replicas: 1
---
job: load
command: work
---
job: gates
steps:
  make: { command: x, environment: { OUT_n: "1" }, outputs: { n: number } }
  holds: { needs: make, gate: check, until: steps.make.n == 1, redo: make, every: 10s }
  probe: { command: x, environment: { OUT_n: "1" }, outputs: { n: number } }
  never: { needs: probe, gate: check, until: steps.probe.n > 2, redo: probe, every: 10s, timeout: 30s, else: continue }
  go: { gate: signal, timeout: 1m, else: continue }
  skip: { gate: approve, timeout: 20s, else: skip }
  after: { needs: skip, command: x }
  unneeded: { when: "run.number > 9", command: x }
  last: { needs: [unneeded, go, never], command: x }
---
job: flaky
on_failure: { webhook: "https://chat.example.org/hook" }
steps:
  one: { command: x }
  two: { needs: one, matrix: { i: [0, 1] }, command: x, environment: { FAILS: "${{ matrix.i }}" } }
  three: { needs: two, command: x }
---
job: broken
steps:
  slow: { command: x, environment: { HANGS: "1" }, timeout: 10s }
  output: { command: x, environment: { OUT_n: many }, outputs: { n: number } }
  cells: { matrix: { i: [1, 2] }, run: "true", concurrency: '${{ "db-" + matrix.i }}' }
  large: { matrix: { i: "${{ 101 }}", j: "${{ 100 }}" }, run: "true" }
  missing: { job: nowhere }
  child: { job: flaky }
---
job: ping
steps: { a: { job: pong } }
---
job: pong
steps: { a: { job: ping } }
---
job: queue
command: x
trigger: { cron: "30 2 * * mon-fri", zone: Europe/Berlin, splay: 5m, missed: all, overlap: queue }
---
job: skip
command: x
trigger: { every: 2h, from: "2026-01-31T08:00:00Z", missed: none, overlap: skip }
---
job: cancel
command: x
trigger: { cron: "@daily", overlap: cancel }
---
job: allow
command: x
trigger: { cron: "@daily", overlap: allow }
---
job: listener
inputs: { from: string }
trigger:
  - { event: completed, job: inner, inputs: { from: "${{ trigger.run }}" } }
  - { event: failed, job: flaky, inputs: { from: "${{ trigger.kind }}" } }
  - { event: deployed, job: shop, inputs: { from: shop } }
  - { variable: go, overlap: allow, inputs: { from: var } }
  - { webhook: true, inputs: { from: "${{ trigger.body.tag }}" } }
steps: { one: { run: "echo ${{ inputs.from }}" } }
---
job: second-listener
command: x
trigger: { variable: go, overlap: skip }
