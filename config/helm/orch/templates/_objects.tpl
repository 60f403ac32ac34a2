{{/* (list ROOT COMPONENT SERVICE_VALUES). The part of a Service between labels and ports. */}}
{{- define "orch.service" -}}
{{- with (last .).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
{{- end }}
spec:
  {{- omit (last .) "annotations" | toYaml | nindent 2 }}
  selector: {{- include "orch.labels" . | nindent 4 }}
{{- end }}

{{/* (list ROOT COMPONENT MAX_UNAVAILABLE) */}}
{{- define "orch.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "orch.metadata" (initial .) }}
spec:
  maxUnavailable: {{ last . }}
  selector:
    matchLabels: {{- include "orch.labels" . | nindent 6 }}
{{- end }}

{{/* (list ROOT COMPONENT KEY IMAGE). A Deployment with its budget and autoscaler. */}}
{{- define "orch.deployment" -}}
{{- $root := first . -}}
{{- $component := index . 1 -}}
{{- $key := index . 2 -}}
{{- $values := get $root.Values $key -}}
{{- $scaling := $values.autoscaling -}}
apiVersion: apps/v1
kind: Deployment
{{ include "orch.metadata" (list $root $component) }}
spec:
  {{- if not $scaling.enabled }}
  replicas: {{ $values.replicas }}
  {{- end }}
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 25% }
  selector:
    matchLabels: {{- include "orch.labels" . | nindent 6 }}
  template:
    {{- include "orch.pod" (dict "root" $root "component" $component "values" $values
      "image" (last .) "secrets" (list "agent-secret") "spec" (printf "orch.%s.spec" $key))
      | nindent 4 }}
---
{{ include "orch.disruptionBudget" (list $root $component "25%") }}
{{- if $scaling.enabled }}
{{- if gt (int $scaling.minReplicas) (int $scaling.maxReplicas) }}
  {{- fail (printf "%s.autoscaling.minReplicas is above maxReplicas; change one of them" $key) }}
{{- end }}
{{- if not (or (($values.resources).requests).cpu (($values.resources).limits).cpu) }}
  {{- fail (printf "%s.resources.requests.cpu is missing; set it, or disable autoscaling" $key) }}
{{- end }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
{{ include "orch.metadata" (list $root $component) }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: {{ include "orch.name" $root }}-{{ $component }}
  minReplicas: {{ $scaling.minReplicas }}
  maxReplicas: {{ $scaling.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: { type: Utilization, averageUtilization: {{ $scaling.targetCPUUtilization }} }
{{- end }}
{{- end }}
