{{- define "orch.test.workflow" -}}
job: helm-test
steps:
  {{- if or .Values.workers.enabled .Values.agents.enabled }}
  write:
    {{- if not .Values.workers.enabled }}
    image: {{ quote .Values.test.stepImage }}
    {{- end }}
    run: echo hello > greeting
    artifacts: [greeting]
  read:
    {{- if not .Values.workers.enabled }}
    image: {{ quote .Values.test.stepImage }}
    {{- end }}
    needs: write
    run: grep hello greeting
  {{- else }}
  pause: { gate: sleep, for: 1s }
  {{- end }}
{{- end }}

{{- define "orch.test.spec" -}}
restartPolicy: Never
container:
  command: [sh, -euc]
  args:
    - |
      {{- include "orch.fetchAuthority" . | nindent 6 }}
      orch server ls
      trap 'orch stop helm-test --purge --wait' EXIT
      orch run --timeout 3m - <<'END'
      {{- include "orch.test.workflow" . | nindent 6 }}
      END
  env: {{- include "orch.clientEnv" (list . "") | nindent 4 }}
  volumeMounts: [{ name: tmp, mountPath: /tmp }]
volumes: [{ name: tmp, emptyDir: {} }]
{{- end }}

{{- $pod := include "orch.pod" (dict "root" . "component" "test" "values" .Values.test
  "image" .Values.workerImage "secrets" (list "agent-secret") "spec" "orch.test.spec") | fromYaml }}
{{- $hook := dict "metadata" (dict "annotations" (dict "helm.sh/hook" "test")) -}}
apiVersion: v1
kind: Pod
{{ merge $pod $hook (include "orch.metadata" (list . "test") | fromYaml) | toYaml }}
