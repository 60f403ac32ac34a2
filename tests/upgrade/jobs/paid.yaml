job: paid
budget: { tokens: 5000, else: approve }
steps:
  prepare:
    retry: 1
    run: echo tokens=1200 >>$ORCH_USAGE; echo saved >$ORCH_CHECKPOINT/file; test $ORCH_ATTEMPT = 2
  build: { needs: prepare, run: "echo built >out", artifacts: out, cache: { for: 7d } }
  ask:
    needs: build
    matrix: { part: [a, b] }
    estimate: { tokens: 2000 }
    run: exec sleep 100000
