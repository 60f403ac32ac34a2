# A dashboard for 500 sensors. Every five minutes, ten steps read 50 sensors each, the next one sums
# up what they have found, and the last one puts the page where a service shows it.
#
#   orch run config/examples/workflows/sensors.yaml
#   orch runs schedules                            when it runs next
#   orch runs start sensors -i limit=25            once more, now
#   orch port-forward sensor-page 8080:http        then open http://127.0.0.1:8080

job: sensor-page
replicas: 1
image: busybox:1.37
command: [httpd, -f, -p, "8080", -h, /www]
volumes: ["sensor-page:/www"]                    # a volume of the node, which `publish` writes to
ports: { http: 8080 }
healthcheck: { tcp: http }
stop_signal: SIGKILL
---
job: sensors
trigger:
  cron: "*/5 * * * *"
  overlap: skip                                  # old readings are not worth waiting for
  missed: none
inputs:
  limit: { type: number, default: 30 }           # warmer sensors are marked
timeout: 4m
budget: { cost: 1, requests: 2000, warn: [80%], else: fail }   # of one run, with its retries

steps:
  collect:
    image: busybox:1.37
    matrix: { hall: [a, b, c, d, e, f, g, h, i, j] }
    concurrency: { group: gateway, max: 4 }      # the gateway answers so many at a time
    estimate: { requests: 50 }
    retry: { attempts: 3, delay: 2s..20s }
    timeout: 1m
    # Replace the second line by the way to your sensors, for example
    #   value=$(wget -qO- "http://gateway.example.org/$hall/$sensor")
    run: |
      hall=${{ matrix.hall }}
      read_sensor() { awk -v seed="$1$(date +%s)" 'BEGIN { srand(seed); printf "%.1f", 18 + 15 * rand() }'; }
      for sensor in $(seq 1 50); do
        value=$(read_sensor "$sensor")
        echo "$hall-$sensor,$value" >> readings.csv
      done
      echo requests=50 >> "$ORCH_USAGE"
    artifacts: readings.csv

  sum-up:
    needs: collect
    image: busybox:1.37
    # The files of each cell of `collect` are in a directory of their own.
    run: |
      echo "summing up the readings of $ORCH_TRIGGER_DATE"
      cat collect/*/readings.csv | sort -t, -k2 -rn > all.csv
      awk -F, -v limit=${{ inputs.limit }} '
        { sum += $2; warm += ($2 > limit); rows = rows "<tr" ($2 > limit ? " class=warm" : "") "><td>" $1 "<td>" $2 }
        END {
          print "<!doctype html><title>Sensors</title><style>.warm { color: red }</style>" > "index.html"
          printf "<h1>%d sensors, %d above %s °C, mean %.1f °C</h1>\n", NR, warm, limit, sum / NR > "index.html"
          print "<table>" rows "</table>" > "index.html"
          printf "sensors=%d\nwarm=%d\n", NR, warm
        }' all.csv >> "$ORCH_OUTPUT"
    outputs: { sensors: number, warm: number }
    artifacts: [index.html, all.csv]
    cache: { for: 1h }                           # while the readings and the limit stay the same

  publish:
    needs: sum-up
    when: steps.sum-up.sensors > 0
    image: busybox:1.37
    volumes: ["sensor-page:/www"]
    placement: { with: sensor-page }             # the node with the volume
    run: cp index.html /www/new && mv /www/new /www/index.html
