{{- $policy := .Values.networkPolicy }}
{{- if $policy.enabled }}
{{- if and .Values.agents.enabled (not $policy.rpcFrom) }}
  {{- fail "networkPolicy.rpcFrom is empty; add an ipBlock with the hosts of the agents" }}
{{- end }}
{{- if and (or .Values.ingress.enabled .Values.serviceMonitor.enabled) (not $policy.apiFrom) }}
  {{- fail "networkPolicy.apiFrom is empty; add the ingress controller and Prometheus" }}
{{- end }}
{{- /* In every rule: an empty `from` would admit everything. */}}
{{- $own := dict "podSelector" (dict "matchLabels" (include "orch.releaseLabels" . | fromYaml)) -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "orch.metadata" (list . "server") }}
spec:
  podSelector:
    matchLabels: {{- include "orch.labels" (list . "server") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 7400 }]
      from: {{- prepend $policy.apiFrom $own | toYaml | nindent 8 }}
    - ports: [{ port: 7401 }]
      from: {{- prepend $policy.rpcFrom $own | toYaml | nindent 8 }}
    {{- if .Values.zookeeper.enabled }}
    - ports: [{ port: 2181 }]
      from: {{- prepend $policy.zookeeperFrom $own | toYaml | nindent 8 }}
    {{- end }}
{{- if .Values.workers.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "orch.metadata" (list . "worker") }}
spec:
  podSelector:
    matchLabels: {{- include "orch.labels" (list . "worker") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from: {{- prepend $policy.workersFrom $own | toYaml | nindent 8 }}
{{- end }}
{{- end }}
