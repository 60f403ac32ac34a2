{{/* The prefix of all names, short enough for pods' names to fit into 63 characters. */}}
{{- define "orch.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-orch") (contains "orch" .Release.Name) -}}
{{- $name = .Values.fullnameOverride | default $name | replace "." "-" -}}
{{- if gt (len $name) 36 }}{{ trunc 29 $name }}-{{ sha256sum $name | trunc 6 }}
{{- else }}{{ $name }}{{ end -}}
{{- end }}

{{- define "orch.secret" -}}
{{ .Values.existingSecret | default (include "orch.name" .) }}
{{- end }}

{{- define "orch.apiHost" -}}
{{ include "orch.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* Resolves to all servers, ready or not. */}}
{{- define "orch.serversHost" -}}
{{ include "orch.name" . }}-server.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "orch.releaseLabels" -}}
app.kubernetes.io/name: orch
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* (list ROOT COMPONENT). Selectors are immutable: never add a version. */}}
{{- define "orch.labels" -}}
{{ include "orch.releaseLabels" (first .) }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{/* (list ROOT COMPONENT [NAME]). Ends in labels, so that more can follow. */}}
{{- define "orch.metadata" -}}
{{- $root := first . -}}
metadata:
  name: {{ slice . 2 | first | default (print (include "orch.name" $root) "-" (index . 1)) }}
  namespace: {{ quote $root.Release.Namespace }}
  labels:
    {{- include "orch.labels" . | nindent 4 }}
    app.kubernetes.io/version: {{ quote $root.Chart.AppVersion }}
{{- end }}
