{{- define "orch.snapshots.spec" -}}
restartPolicy: Never
container:
  command: [sh, -euc]
  workingDir: /snapshots
  # Old snapshots are removed only after a new one is saved and verified.
  args:
    - |
      {{- include "orch.fetchAuthority" . | nindent 6 }}
      prefix={{ include "orch.name" . }}
      orch snapshot save "$prefix-$(date -u +%Y%m%dT%H%M%SZ).snap"
      ls -r "$prefix"-????????T??????Z.snap | tail -n +{{ add1 .Values.snapshots.keep }} |
        xargs -r rm
  env: {{- include "orch.clientEnv" (list . .Values.snapshots.tokenSecret) | nindent 4 }}
  volumeMounts:
    - { name: snapshots, mountPath: /snapshots }
    - { name: tmp, mountPath: /tmp }
volumes:
  - { name: tmp, emptyDir: {} }
  - name: snapshots
    persistentVolumeClaim:
      # Not a claim of the chart: helm --wait would wait until the first snapshot binds it.
      claimName: {{ .Values.snapshots.existingClaim
        | required "snapshots.existingClaim is missing; set it to a PersistentVolumeClaim" | quote }}
{{- end }}

{{- if .Values.snapshots.enabled -}}
apiVersion: batch/v1
kind: CronJob
{{ include "orch.metadata" (list . "snapshot") }}
spec:
  schedule: {{ quote .Values.snapshots.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A Job that hangs would block all later ones.
      activeDeadlineSeconds: 3000
      template:
        {{- include "orch.pod" (dict "root" . "component" "snapshot" "values" .Values.snapshots
          "image" .Values.workerImage "secrets" (list "agent-secret") "spec" "orch.snapshots.spec")
          | nindent 8 }}
{{- end }}
