{{- define "orch.proxies.settings" -}}
name: $(POD_NAME)
data_dir: /data/proxy
health_addr: 0.0.0.0:7403
proxy_http_port: 80
proxy_https_port: 443
proxy_drain_timeout: {{ int .Values.proxies.drainSeconds }}s
{{- end }}

{{- define "orch.proxies.spec" -}}
terminationGracePeriodSeconds: {{ add .Values.proxies.drainSeconds 15 }}
# The pod has the same ports as its Service, so that redirects name the right ones.
securityContext:
  sysctls: [{ name: net.ipv4.ip_unprivileged_port_start, value: "0" }]
{{ include "orch.spread" (list . "proxy") }}
container:
  args: {{ include "orch.args" (list . "proxies" "proxy") }}
  env:
    - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
  ports:
    - { name: http, containerPort: 80 }
    - { name: https, containerPort: 443 }
    - { name: health, containerPort: 7403 }
  {{- include "orch.probes" (list "health" "HTTP") | nindent 2 }}
  # The Service drops the pod first.
  lifecycle: { preStop: { sleep: { seconds: 5 } } }
  volumeMounts: [{ name: data, mountPath: /data }]
volumes: [{ name: data, emptyDir: {} }]
{{- end }}

{{- if .Values.proxies.enabled }}
{{- include "orch.deployment" (list . "proxy" "proxies" .Values.image) }}
---
apiVersion: v1
kind: Service
{{ include "orch.metadata" (list . "proxy") }}
{{- include "orch.service" (list . "proxy" .Values.proxies.service) }}
  ports:
    - { name: http, port: 80 }
    - { name: https, port: 443 }
    {{- range .Values.proxies.ports }}
    - { name: tcp-{{ . }}, port: {{ . }} }
    {{- end }}
{{- end }}
