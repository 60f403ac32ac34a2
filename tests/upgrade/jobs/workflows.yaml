job: inner
inputs: { x: number }
steps: { one: { run: "echo ${{ inputs.x }}" } }
---
job: nightly
trigger: [{ cron: "0 0 29 2 *" }, { webhook: true }]
steps: { wait: { gate: signal, timeout: 24h } }
---
job: release
inputs: { tag: { default: latest } }
steps:
  build:
    run: mkdir dist; echo first artifact >dist/file; echo "digest=d-${{ inputs.tag }}" >>$ORCH_OUTPUT
    outputs: [digest]
    artifacts: [dist/]
  test: { needs: build, matrix: { os: [a, b] }, run: "echo ${{ matrix.os }}" }
  nested: { needs: test, job: inner, set: { x: 3 } }
  approve: { needs: nested, gate: approve, answers: { size: number }, timeout: 24h }
  ship:
    needs: [approve, build]
    run: text=$(cat dist/file); echo "text=$text" >>$ORCH_OUTPUT
    outputs: [text]
