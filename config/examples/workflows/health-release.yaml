# A release of a health platform: nothing reaches patients before it was tested and scanned, quality
# and medical safety have agreed, and there was time to object. It goes out one service after the
# other, is watched until it is healthy, and comes back by itself if it is not.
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
on_failure: { webhook: "https://chat.example.org/hooks/releases" }

steps:
  build:
    image: registry.example.org/tools/build:3
    run: |
      mkdir dist
      echo "records and portal, version "${{ inputs.version }} > dist/manifest.txt
      echo "digest=$(sha256sum dist/manifest.txt | cut -d ' ' -f 1)" >> "$ORCH_OUTPUT"
    outputs: [digest]
    artifacts: dist/

  test:                                          # 6 cells
    needs: build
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
    artifacts: result.txt

  scan:
    needs: build
    image: registry.example.org/tools/scan:1
    run: |
      echo '{ "critical": 0 }' > scan.json
      echo "critical=$(grep -o '[0-9]*' scan.json)" >> "$ORCH_OUTPUT"
    outputs: { critical: number }
    artifacts: scan.json

  evidence:                                      # kept with the run
    needs: [build, test, scan]
    image: registry.example.org/tools/build:3
    run: |
      mkdir evidence
      cat test/*/result.txt > evidence/tests.txt
      cp scan.json dist/manifest.txt evidence
      sha256sum evidence/* | tee evidence.sha256
    artifacts: [evidence/, evidence.sha256]

  findings:                                      # fails the run, so that on_failure reports them
    needs: evidence
    when: steps.scan.critical > 0
    image: registry.example.org/tools/scan:1
    run: |
      echo ${{ steps.scan.critical }} critical findings
      exit 1

  # --- two roles agree; each name is that of a token ---

  quality:
    needs: evidence
    when: steps.scan.critical == 0
    gate: approve
    from: [quality]
    answers: [ticket]
    timeout: 72h

  safety:
    needs: evidence
    when: steps.scan.critical == 0
    gate: approve
    from: [medical-safety]
    answers: { replicas: number }                # how many replicas of the portal are needed
    timeout: 72h

  objections:                                    # orch runs cancel health-release ends it here
    needs: { quality: passed, safety: passed }   # an approval that was skipped is not given
    gate: sleep
    for: 15m

  # --- one service after the other ---

  before:                                        # what to go back to
    needs: objections
    image: registry.example.org/tools/build:3
    networks: [health]
    placement: { with: records }
    run: echo "version=$(wget -qO- http://records:8080/version)" >> "$ORCH_OUTPUT"
    outputs: [version]

  records:
    needs: before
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
