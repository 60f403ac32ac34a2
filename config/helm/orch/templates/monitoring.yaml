{{- $monitor := .Values.serviceMonitor }}
{{- if $monitor.enabled }}
{{- $ca := .Values.caSecret | required "caSecret is missing; set it, for Prometheus to verify servers" }}
{{- $token := $monitor.tokenSecret
  | required "serviceMonitor.tokenSecret is missing; set it to a Secret with the key token" -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "orch.metadata" (list . "server") }}
    {{- with $monitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "orch.labels" (list . "server") | nindent 6 }}
  endpoints:
    - port: https
      scheme: https
      interval: {{ $monitor.interval }}
      authorization:
        credentials: { name: {{ quote $token }}, key: token }
      tlsConfig:
        serverName: {{ include "orch.apiHost" . }}
        ca:
          secret: { name: {{ quote $ca }}, key: ca.crt }
      relabelings:
        - { action: replace, targetLabel: job, replacement: orch-server }
{{- end }}
{{- if .Values.dashboards.enabled }}
---
apiVersion: v1
kind: ConfigMap
{{ include "orch.metadata" (list . "dashboards") }}
    {{- with .Values.dashboards.labels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  {{- range $path, $_ := .Files.Glob "dashboards/*.json" }}
  orch-{{ base $path }}: {{ $.Files.Get $path | toJson }}
  {{- end }}
{{- end }}
