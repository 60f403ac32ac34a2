{{- define "orch.workers.settings" -}}
name: $(POD_NAME)
address: $(POD_IP)
runtime: process
data_dir: /data/agent
secrets_dir: /dev/shm
disk: {{ .Values.workers.disk }}
drain_on_stop: {{ int .Values.workers.drainSeconds }}s
health_addr: 0.0.0.0:7403
# Both need root.
dns_addr: none
network_port: 0
{{- end }}

{{- define "orch.workers.spec" -}}
terminationGracePeriodSeconds: {{ add .Values.workers.drainSeconds 60 }}
{{ include "orch.spread" (list . "worker") }}
container:
  args: {{ include "orch.args" (list . "workers" "agent") }}
  env:
    - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
    - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
  ports: [{ name: health, containerPort: 7403 }]
  {{- include "orch.probes" (list "health" "HTTP") | nindent 2 }}
  volumeMounts:
    - { name: data, mountPath: /data }
    - { name: tmp, mountPath: /tmp }
volumes:
  - { name: data, emptyDir: {} }
  - { name: tmp, emptyDir: {} }
{{- end }}

{{- if .Values.workers.enabled }}
{{- include "orch.deployment" (list . "worker" "workers" .Values.workerImage) }}
{{- end }}
