{{- if not .Values.existingSecret }}
{{- /* With a connection to Kubernetes, even an empty list has fields. */}}
{{- if not (lookup "v1" "Service" .Release.Namespace "") }}
  {{- fail (print "existingSecret is required with helm template and Argo CD, which would generate "
    "new secrets each time; set it to a Secret with the keys bootstrap-secret, agent-secret and "
    "admin-token") }}
{{- end }}
{{- $name := include "orch.secret" . }}
{{- $stored := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
apiVersion: v1
kind: Secret
{{ include "orch.metadata" (list . "secrets" $name) }}
  annotations:
    # Like the servers' volumes.
    helm.sh/resource-policy: keep
data:
  {{- range list "bootstrap-secret" "agent-secret" "admin-token" }}
  {{ . }}: {{ get $stored . | default (randAlphaNum 48 | b64enc) | quote }}
  {{- end }}
{{- end }}
