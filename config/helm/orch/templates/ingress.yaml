{{- define "orch.traefikName" -}}
{{ .Release.Namespace }}-{{ include "orch.name" . }}-ingress@kubernetescrd
{{- end }}

{{- define "orch.ingress.annotations" -}}
{{- with .Values.ingress.clusterIssuer }}
cert-manager.io/cluster-issuer: {{ quote . }}
{{- end }}
{{- if eq .Values.ingress.controller "nginx" }}
nginx.ingress.kubernetes.io/backend-protocol: HTTPS
# Snapshots are large, and streams last. The servers have their own limits.
nginx.ingress.kubernetes.io/proxy-body-size: "0"
nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
{{- with .Values.ingress.requestsPerSecond }}
nginx.ingress.kubernetes.io/limit-rps: {{ int . | quote }}
{{- end }}
{{- with .Values.caSecret }}
nginx.ingress.kubernetes.io/proxy-ssl-secret: {{ $.Release.Namespace }}/{{ . }}
nginx.ingress.kubernetes.io/proxy-ssl-name: {{ include "orch.apiHost" $ }}
nginx.ingress.kubernetes.io/proxy-ssl-verify: "on"
nginx.ingress.kubernetes.io/proxy-ssl-protocols: TLSv1.2 TLSv1.3
{{- end }}
{{- else }}
traefik.ingress.kubernetes.io/router.tls: "true"
{{- if .Values.ingress.requestsPerSecond }}
traefik.ingress.kubernetes.io/router.middlewares: {{ include "orch.traefikName" . }}
{{- end }}
{{- end }}
{{- end }}

{{- $ingress := .Values.ingress }}
{{- if $ingress.enabled }}
{{- $host := required "ingress.host is missing; set it to the API's public name" $ingress.host }}
{{- $annotations := include "orch.ingress.annotations" . | fromYaml -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
{{ include "orch.metadata" (list . "ingress") }}
  annotations: {{- mergeOverwrite $annotations $ingress.annotations | toYaml | nindent 4 }}
spec:
  ingressClassName: {{ $ingress.className | default $ingress.controller }}
  tls:
    - hosts: [{{ $host }}]
      secretName: {{ include "orch.name" . }}-ingress-tls
  rules:
    - host: {{ $host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: { name: {{ include "orch.name" . }}, port: { name: https } }
{{- if eq $ingress.controller "traefik" }}
---
apiVersion: traefik.io/v1alpha1
kind: ServersTransport
{{ include "orch.metadata" (list . "ingress") }}
spec:
  serverName: {{ include "orch.apiHost" . }}
  rootCAsSecrets:
    - {{ required "caSecret is missing; set it, for Traefik to verify servers" .Values.caSecret }}
{{- with $ingress.requestsPerSecond }}
---
apiVersion: traefik.io/v1alpha1
kind: Middleware
{{ include "orch.metadata" (list $ "ingress") }}
spec:
  rateLimit: { average: {{ int . }}, burst: {{ mul . 5 }} }
{{- end }}
{{- end }}
{{- end }}
