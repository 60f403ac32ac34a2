# The test replaces the words with %. The file `runs` stands in for the database.
job: migrate
command: [sh, -c, "echo %RELEASE >>%DIRECTORY/runs; test %FAULT != migrate"]
---
job: web
replicas: 1
command:
  - sh
  - -c
  - echo %RELEASE >orders; exec busybox httpd -f -p $ORCH_HOST:$PORT_HTTP
ports: { http: auto }
readiness: { http: /orders, interval: 200ms }
depends_on: { migrate: completed }
expose: { http: { host: shop.example } }
---
job: worker
replicas: 1
command:
  - sh
  - -c
  - |
    # A broken worker crashes only when its release serves, so that there is something to undo.
    while test %FAULT = worker; do
      busybox wget -Y off -qO- --header 'Host: shop.example' http://%PROXY/orders |
        grep -x %RELEASE && exit 1
      sleep 0.1
    done
    touch %DIRECTORY/working-%RELEASE
    exec sleep 1000
readiness: { command: [test, -e, "%DIRECTORY/working-%RELEASE"], interval: 200ms }
restart: { attempts: 1, delay: 100ms }
depends_on: { migrate: completed }
shutdown_delay: 0s
