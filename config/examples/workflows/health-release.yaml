# A release of a health platform: nothing reaches patients before it was tested and scanned, quality
# and medical safety have agreed, and there was time to object. It goes out one service after the
# other, is watched until it is healthy, and comes back by itself if it is not.
#
# Each of its eleven phases ends with a gate that repeats the phase until it passes. The budget
# limits what these loops can spend, and cached phases only run if their inputs have changed.
#
#   orch run --detach config/examples/workflows/health-release.yaml -i version=4.3.0
#   orch runs approve health-release.1 quality --answer ticket=HP-812
#   orch runs approve health-release.1 safety --answer replicas=2
#   orch runs ledger health-release.1 --verify       who did what, for the auditor
#   orch runs start health-release -i version=4.4.0  the next release
#
# The two services belong in files of their own once they run: `orch run` with this file brings back
# the versions that it names.

# --- what is released: the records of patients, and the portal that shows them ---

job: records
replicas: 1
image: registry.example.org/health/records:4.2.0
environment: { VERSION: 4.2.0 }
command: [sh, -c, 'mkdir -p /www; echo "$VERSION" >/www/version; exec httpd -f -p 8080 -h /www']
ports: { http: 8080 }
healthcheck: { http: /version, interval: 1s }
networks: [health]
stop_signal: SIGKILL
---
job: portal
replicas: 1
image: registry.example.org/health/portal:4.2.0
environment: { VERSION: 4.2.0 }
command: [sh, -c, 'mkdir -p /www; echo "$VERSION" >/www/version; exec httpd -f -p 8080 -h /www']
ports: { http: 8080 }
healthcheck: { http: /version, interval: 1s }
networks: [health]
placement: { with: records }
depends_on: { records: healthy }
stop_signal: SIGKILL
---
# --- how it is released ---

job: health-release
inputs:
  version: string                                # required
budget: { cost: 500, tokens: 50000, warn: [80%, 95%], else: approve }
on_failure: { webhook: "https://chat.example.org/hooks/releases" }

steps:
  # --- 1. intake: not cached, since the tickets come from outside ---

  intake:
    image: registry.example.org/tools/build:3
    run: |
      printf '%s\n' 'export records' 'withdraw consent' > tickets.txt
      echo "tickets=$(wc -l < tickets.txt)" >> "$ORCH_OUTPUT"
    outputs: { tickets: number }
    artifacts: tickets.txt

  accepted:
    needs: intake
    gate: check
    until: steps.intake.tickets > 0
    redo: intake
    every: 10s
    timeout: 30m

  # --- 2. requirements: cached while the tickets are the same ---

  requirements:
    needs: accepted
    image: registry.example.org/tools/build:3
    run: |
      sed 's/^/patients can /' tickets.txt > requirements.txt
      echo tokens=1200 >> "$ORCH_USAGE"
      echo "count=$(wc -l < requirements.txt)" >> "$ORCH_OUTPUT"
    outputs: { count: number }
    artifacts: requirements.txt
    cache: { for: 7d }

  specified:
    needs: requirements
    gate: check
    until: steps.requirements.count >= steps.intake.tickets
    redo: requirements
    every: 10s
    timeout: 30m

  # --- 3. risks ---

  risks:
    needs: specified
    image: registry.example.org/tools/build:3
    run: |
      sed 's/$/: mitigated by a second login/' requirements.txt > risks.txt
      echo tokens=2500 >> "$ORCH_USAGE"
      echo "open=$(grep -vc mitigated risks.txt)" >> "$ORCH_OUTPUT"
    outputs: { open: number }
    artifacts: risks.txt
    cache: { for: 7d }

  mitigated:
    needs: risks
    gate: check
    until: steps.risks.open == 0
    redo: risks
    every: 10s
    timeout: 30m

  # --- 4. design ---

  design:
    needs: specified
    image: registry.example.org/tools/build:3
    run: |
      sed 's/^/a page on which /' requirements.txt > design.txt
      echo tokens=4000 >> "$ORCH_USAGE"
      echo "covered=$(wc -l < design.txt)" >> "$ORCH_OUTPUT"
    outputs: { covered: number }
    artifacts: design.txt
    cache: { for: 7d }

  designed:
    needs: design
    gate: check
    until: steps.design.covered == steps.requirements.count
    redo: design
    every: 10s
    timeout: 30m

  # --- 5. documentation ---

  guide:
    needs: specified
    image: registry.example.org/tools/build:3
    run: |
      sed 's/^patients/You/' requirements.txt > guide.txt
      echo tokens=1800 >> "$ORCH_USAGE"
      echo "covered=$(wc -l < guide.txt)" >> "$ORCH_OUTPUT"
    outputs: { covered: number }
    artifacts: guide.txt
    cache: { for: 7d }

  documented:
    needs: guide
    gate: check
    until: steps.guide.covered == steps.requirements.count
    redo: guide
    every: 10s
    timeout: 30m

  # --- 6. build ---

  build:
    needs: [mitigated, designed]
    image: registry.example.org/tools/build:3
    run: |
      mkdir dist
      echo "records and portal, version "${{ inputs.version }} > dist/manifest.txt
      echo "digest=$(sha256sum dist/manifest.txt | cut -d ' ' -f 1)" >> "$ORCH_OUTPUT"
    outputs: [digest]
    artifacts: dist/
    cache: true

  built:
    needs: build
    gate: check
    until: size(steps.build.digest) == 64
    redo: build
    every: 10s
    timeout: 30m

  # --- 7. tests ---

  test:                                          # 6 cells
    needs: built
    image: registry.example.org/tools/build:3
    matrix:
      suite: [records, consent, audit-trail]
      database: [postgres-16, postgres-17]
    max_parallel: 3
    retry: { attempts: 1, on: [timeout] }        # a failed test is a result, a slow machine is not
    timeout: 20m
    run: |
      grep -q ${{ inputs.version }} dist/manifest.txt
      echo ${{ matrix.suite }} on ${{ matrix.database }}: passed | tee result.txt
      echo "result=$(sed 's/.*: //' result.txt)" >> "$ORCH_OUTPUT"
    outputs: [result]
    artifacts: result.txt
    cache: true

  tested:
    needs: test
    gate: check
    until: '!("failed" in steps.test.result)'
    redo: test
    every: 10s
    timeout: 1h

  # --- 8. security: not cached, since new findings appear in old code ---

  scan:
    needs: built
    image: registry.example.org/tools/scan:1
    run: |
      echo '{ "critical": 0 }' > scan.json
      echo "critical=$(grep -o '[0-9]*' scan.json)" >> "$ORCH_OUTPUT"
    outputs: { critical: number }
    artifacts: scan.json

  scanned:
    needs: scan
    gate: check
    until: steps.scan.critical == 0
    redo: scan
    every: 10s
    timeout: 5m
    else: continue                               # `findings` then fails the run

  # --- 9. evidence ---

  evidence:                                      # kept with the run
    needs: [built, mitigated, documented, tested, scanned]
    image: registry.example.org/tools/build:3
    run: |
      mkdir evidence
      cat test/*/result.txt > evidence/tests.txt
      cp risks.txt guide.txt scan.json dist/manifest.txt evidence
      sha256sum evidence/* | tee evidence.sha256
      echo "files=$(wc -l < evidence.sha256)" >> "$ORCH_OUTPUT"
    outputs: { files: number }
    artifacts: [evidence/, evidence.sha256]

  complete:
    needs: evidence
    gate: check
    until: steps.evidence.files == 5
    redo: evidence
    every: 10s
    timeout: 30m

  findings:                                      # fails the run, so that on_failure reports them
    needs: complete
    when: steps.scan.critical > 0
    image: registry.example.org/tools/scan:1
    run: |
      echo ${{ steps.scan.critical }} critical findings
      exit 1

  # --- 10. approval: two roles agree, each by its token, and there is a way back ---

  quality:
    needs: complete
    when: steps.scan.critical == 0
    gate: approve
    from: [quality]
    answers: [ticket]
    timeout: 72h

  safety:
    needs: complete
    when: steps.scan.critical == 0
    gate: approve
    from: [medical-safety]
    answers: { replicas: number }                # how many replicas of the portal are needed
    timeout: 72h

  objections:                                    # orch runs cancel health-release ends it here
    needs: { quality: passed, safety: passed }   # an approval that was skipped is not given
    gate: sleep
    for: 15m

  before:                                        # what to go back to
    needs: objections
    image: registry.example.org/tools/build:3
    networks: [health]
    placement: { with: records }
    run: echo "version=$(wget -qO- http://records:8080/version)" >> "$ORCH_OUTPUT"
    outputs: [version]

  revertible:
    needs: before
    gate: check
    until: steps.before.version != ""
    redo: before
    every: 10s
    timeout: 30m

  # --- 11. release: one service after the other ---

  records:
    needs: revertible
    job: records
    set:
      image: registry.example.org/health/records:${{ inputs.version }}
      environment: { VERSION: "${{ inputs.version }}", TICKET: "${{ steps.quality.ticket }}" }

  portal:
    needs: records
    job: portal
    set:
      image: registry.example.org/health/portal:${{ inputs.version }}
      replicas: ${{ steps.safety.replicas }}
      environment: { VERSION: "${{ inputs.version }}" }

  watch:
    needs: portal
    image: registry.example.org/tools/build:3
    networks: [health]
    placement: { with: records }
    run: |
      for service in records portal; do
        echo "$service=$(wget -qO- http://$service:8080/version)" >> "$ORCH_OUTPUT"
      done
    outputs: [records, portal]

  healthy:
    needs: watch
    gate: check
    until: steps.watch.records == inputs.version && steps.watch.portal == inputs.version
    redo: watch
    every: 10s
    timeout: 10m

  # --- the way back. A service that does not become healthy reverts by itself; this is for the
  # other one, for what only shows when both run, and after a cancel ---

  records-back:
    needs: { records: succeeded, healthy: ended }
    when: steps.healthy.status != "succeeded"
    job: records
    set:
      image: registry.example.org/health/records:${{ steps.before.version }}
      environment: { VERSION: "${{ steps.before.version }}" }

  portal-back:
    needs: { portal: succeeded, healthy: ended }
    when: steps.healthy.status != "succeeded"
    job: portal
    set:
      image: registry.example.org/health/portal:${{ steps.before.version }}
      environment: { VERSION: "${{ steps.before.version }}" }
