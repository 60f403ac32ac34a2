job: queue
image: a
replicas: 2
volumes:
  - { source: queue, target: /q, per_replica: true, move: auto }
  - { source: cache, target: /c, disposable: true, writers: many }
---
job: reader
image: a
replicas: 1
volumes: ["data:/d:ro", "remote:/r"]
