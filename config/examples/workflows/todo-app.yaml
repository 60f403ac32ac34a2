# From an idea to a page that is served: make the page, test it, ship it, and check that it answers.
#
#   orch run config/examples/workflows/todo-app.yaml
#   orch runs start todo-app -i list="flowers, cake, call Ada"     ships the next idea
#   orch port-forward todo 8080:http                               then open http://127.0.0.1:8080

# The service that shows the page. The workflow below ships new versions of it.
job: todo
replicas: 1
image: busybox:1.37
environment: { PAGE: "<h1>Nothing to do yet</h1>" }
command: [sh, -c, 'mkdir -p /www; echo "$PAGE" >/www/index.html; exec httpd -f -p 8080 -h /www']
ports: { http: 8080 }
healthcheck: { http: / }
networks: [todo]                         # where the step `look` finds it by its name
stop_signal: SIGKILL                     # it has nothing to finish
---
job: todo-app
inputs:
  list: { type: string, default: "milk, bread, water the plants" }
budget: { cost: 5, else: fail }          # of one run, at the prices in orch/prices

steps:
  make:
    image: busybox:1.37
    # A value in ${{ }} reaches the script as a variable, so that it can't add commands.
    run: |
      items=$(printf %s ${{ inputs.list }} | sed 's/&/\&amp;/g; s/</\&lt;/g; s/, */<li><input type=checkbox> /g')
      echo "page=<h1>To do</h1><ul><li><input type=checkbox> $items</ul>" >> "$ORCH_OUTPUT"
    outputs: [page]                      # what later steps can read
    cache: true                          # the same list is not made or tested twice

  test:
    needs: make
    image: busybox:1.37
    run: echo ${{ steps.make.page }} | grep -q '<li>'
    cache: true

  ship:                                  # returns when the new version is healthy
    needs: test
    job: todo
    set: { environment: { PAGE: "${{ steps.make.page }}" } }

  look:
    needs: ship
    image: busybox:1.37
    networks: [todo]
    placement: { with: todo }            # networks are those of a node
    run: echo "page=$(wget -qO- http://todo:8080)" >> "$ORCH_OUTPUT"
    outputs: [page]

  answers:                               # until then, `look` runs again
    needs: look
    gate: check
    until: steps.look.page == steps.make.page
    redo: look
    every: 2s
    timeout: 1m
