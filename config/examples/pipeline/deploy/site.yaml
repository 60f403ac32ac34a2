# Builds, tests and deploys each commit. Push the directory above this one to a repository, then:
#
#   orch source put site --git URL --path deploy
#   orch runs status site-ci
#   orch port-forward site 8080:http       then open http://127.0.0.1:8080

job: site
replicas: 1
image: busybox:1.37
environment: { PAGE: "<h1>Not deployed yet</h1>" } # until the step `deploy` sets it
command: [sh, -c, 'mkdir -p /www; echo "$PAGE" >/www/index.html; exec httpd -f -p 8080 -h /www']
ports: { http: 8080 }
healthcheck: { http: / }
stop_signal: SIGKILL                     # it has nothing to finish
---
job: site-ci
trigger: { push: site }                  # runs take turns, in the order of their commits

steps:
  build:
    image: busybox:1.37
    checkout: true
    warm: true
    run: |
      sh build.sh ${{ trigger.commit }}
      echo "page=$(cat dist/index.html)" >> "$ORCH_OUTPUT"
    artifacts: dist
    outputs: [page]

  test:                                  # has the commit's files, and dist
    needs: build
    image: busybox:1.37
    checkout: true
    run: grep -q '<h1>..*</h1>' dist/index.html && grep -qF -f title.txt dist/index.html

  deploy:                                # ends when the new version is healthy
    needs: test
    job: site
    # A build that pushes an image would set: { image: "registry/site:${{ trigger.commit }}" }
    set: { environment: { PAGE: "${{ steps.build.page }}" } }
