job: db
replicas: 1                          # makes the job a service
image: postgres:17
secrets: [{ source: db-password, on_change: none }]   # the file /run/secrets/db-password
environment: { POSTGRES_PASSWORD_FILE: /run/secrets/db-password }
config:
  /docker-entrypoint-initdb.d/notes.sql: "CREATE TABLE notes (id serial, note text);"
volumes: ["notes-data:/var/lib/postgresql/data"]
networks: [notes]                    # web reaches it as "db"; no port is published
readiness: { command: [pg_isready, -h, 127.0.0.1, -U, postgres], interval: 1s }
---
job: web
replicas: 2
image: notes:1
secrets: [db-password]
environment: { PGHOST: db, PGUSER: postgres }
networks: [notes]
placement: { with: db }              # that network exists within one node
depends_on: { db: healthy }
ports: { http: 8080 }
readiness: { http: /, interval: 1s }
expose: { http: { host: notes.localhost } }
