# A secure demo cluster on one Linux machine: three servers, and two agents that run tasks in this
# machine's Docker engine. They start in any order: see `orch help declared`.
#
#   scripts/image && scripts/demo-secrets     # orch:latest and three random secrets, once
#   cd config/compose
#   docker-compose up -d
#   docker-compose ps                         # until the servers are healthy
#   docker-compose exec -T s1 /orch ca ls --pem > secrets/ca.pem
#   export ORCH_CACERT=$PWD/secrets/ca.pem ORCH_TOKEN_FILE=$PWD/secrets/admin
#   export ORCH_ADDR=https://127.0.0.1:7400,https://127.0.0.1:7410,https://127.0.0.1:7420
#   orch server ls && orch node ls
#   orch run ../examples/hello.yaml           # needs orch-hello:1, which scripts/quickstart builds
#   docker-compose stop s1
#   orch ps                                   # the other two keep working
#
#   orch stop hello --purge                   # first: tasks outlive their agents
#   docker-compose down --volumes
#
# All containers use the host's network, on loopback, since agents check the ports that jobs publish
# there. ORCH_DEMO_IP selects another loopback address, ORCH_DEMO_SECRETS another directory. Works
# with Compose 1.27 and later (Debian's docker-compose) and with `docker compose`.
#
# For demonstration only: if the machine fails, so do all three servers.

x-environment: &environment
  ORCH_DATA_DIR: /data
  ORCH_JOIN: ${ORCH_DEMO_IP:-127.0.0.1}:7401,${ORCH_DEMO_IP:-127.0.0.1}:7411,${ORCH_DEMO_IP:-127.0.0.1}:7421
  ORCH_AGENT_SECRET_FILE: /run/secrets/agent

x-server: &server
  image: orch:latest
  command: >-
    server --expect 3
    --bootstrap-secret-file /run/secrets/bootstrap --admin-token-file /run/secrets/admin
  secrets: [bootstrap, agent, admin]
  network_mode: host
  restart: unless-stopped
  stop_grace_period: 30s
  healthcheck:
    test: ["CMD", "/orch", "server", "ls"]
    interval: 2s
    timeout: 5s
    retries: 30

x-agent: &agent
  image: orch:latest
  network_mode: host
  restart: unless-stopped
  # For the engine's socket.
  user: "0:0"
  secrets: [agent]

services:
  s1:
    <<: *server
    environment:
      <<: *environment
      ORCH_NAME: s1
      ORCH_API_ADDR: ${ORCH_DEMO_IP:-127.0.0.1}:7400
      ORCH_RPC_ADDR: ${ORCH_DEMO_IP:-127.0.0.1}:7401
    volumes: ["s1:/data"]

  s2:
    <<: *server
    environment:
      <<: *environment
      ORCH_NAME: s2
      ORCH_API_ADDR: ${ORCH_DEMO_IP:-127.0.0.1}:7410
      ORCH_RPC_ADDR: ${ORCH_DEMO_IP:-127.0.0.1}:7411
    volumes: ["s2:/data"]

  s3:
    <<: *server
    environment:
      <<: *environment
      ORCH_NAME: s3
      ORCH_API_ADDR: ${ORCH_DEMO_IP:-127.0.0.1}:7420
      ORCH_RPC_ADDR: ${ORCH_DEMO_IP:-127.0.0.1}:7421
    volumes: ["s3:/data"]

  n1:
    <<: *agent
    command: >-
      agent --name n1 --runtime docker --attr zone=a --class web
      --cpu 2 --memory 2Gi --port-range 20000-24999
    environment: &agent-environment
      <<: *environment
      ORCH_ADDRESS: ${ORCH_DEMO_IP:-127.0.0.1}
      ORCH_BIND_ADDRESS: ${ORCH_DEMO_IP:-127.0.0.1}
    volumes: ["n1:/data", "/var/run/docker.sock:/var/run/docker.sock"]

  n2:
    <<: *agent
    command: >-
      agent --name n2 --runtime docker --attr zone=b --class web
      --cpu 2 --memory 2Gi --port-range 25000-29999
    environment: *agent-environment
    volumes: ["n2:/data", "/var/run/docker.sock:/var/run/docker.sock"]

volumes:
  s1:
  s2:
  s3:
  n1:
  n2:

secrets:
  bootstrap:
    file: ${ORCH_DEMO_SECRETS:-./secrets}/bootstrap
  agent:
    file: ${ORCH_DEMO_SECRETS:-./secrets}/agent
  admin:
    file: ${ORCH_DEMO_SECRETS:-./secrets}/admin
