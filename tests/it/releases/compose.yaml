# The test sets RELEASE and FAULT in .env, and renames web.
x-part: &part
  image: orch-test-shop:latest
  environment:
    RELEASE: ${RELEASE}
    FAULT: ${FAULT}
    PGHOST: db
    PGUSER: postgres
    PASSWORD_FILE: /run/secrets/password
  secrets: [password]

services:
  db:
    image: postgres:17
    environment: { POSTGRES_PASSWORD_FILE: /run/secrets/password }
    secrets: [password]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: { test: [CMD, pg_isready, -h, 127.0.0.1, -U, postgres], interval: 1s, retries: 60 }
  migrate:
    <<: *part
    command: python3 shop.py migrate
    restart: "no"
    depends_on: { db: { condition: service_healthy } }
  web:
    <<: *part
    command: python3 -m gunicorn --bind :8000 --worker-tmp-dir /dev/shm shop:app
    depends_on: { migrate: { condition: service_completed_successfully } }
    healthcheck: { test: "wget -qO- http://127.0.0.1:8000/up", interval: 1s, retries: 60 }
    deploy: { replicas: 2, update_config: { order: start-first } }
    x-orch:
      expose: { 8000: { host: shop.example } }
  worker:
    <<: *part
    command: python3 shop.py work
    restart: unless-stopped
    stop_signal: SIGKILL
    depends_on: { migrate: { condition: service_completed_successfully } }
    healthcheck: { test: "test -e /dev/shm/working", interval: 1s, retries: 60 }

volumes: { data: }
secrets: { password: { file: password } }
