# Two images: `orch` has the static binary and CA certificates, `worker` adds a shell. Build them
# with scripts/image.
FROM scratch AS orch
LABEL org.opencontainers.image.title="orch" \
      org.opencontainers.image.description="Schedules containers and processes on Linux hosts" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY orch /orch
# Without them, no outside server is trusted, such as the S3 of a backup.
COPY ca-certificates.crt /etc/ssl/certs/
# Makes new volumes that are mounted here belong to the user below.
COPY --chown=65534:65534 data /data
# A server needs no privileges. An agent needs the engine's socket: run it as root or in its group.
USER 65534:65534
# 7400: REST, WebSocket, metrics. 7401: servers and agents (gRPC).
EXPOSE 7400 7401
ENTRYPOINT ["/orch"]
CMD ["--help"]

# For agents that run tasks as processes in their own container.
FROM orch AS worker
COPY worker /
ENV PATH=/usr/local/bin:/usr/bin:/bin ORCH_RUNTIME=process
