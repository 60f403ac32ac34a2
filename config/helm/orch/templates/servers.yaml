{{- define "orch.servers.settings" -}}
name: $(POD_NAME)
expect: {{ .Values.servers.replicas }}
bootstrap_secret_file: /etc/orch/secrets/bootstrap-secret
admin_token_file: /etc/orch/secrets/admin-token
# The volume's root belongs to root, and may contain lost+found.
data_dir: /data/server
api_addr: 0.0.0.0:7400
rpc_addr: 0.0.0.0:7401
advertise_api: $(POD_NAME).{{ include "orch.serversHost" . }}:7400
advertise_rpc: $(POD_NAME).{{ include "orch.serversHost" . }}:7401
# The image decides the version.
allow_upgrade: false
tls_name:
  - {{ include "orch.name" . }}
  - {{ include "orch.name" . }}.{{ .Release.Namespace }}
  - {{ include "orch.apiHost" . }}
  - {{ include "orch.apiHost" . }}.{{ .Values.clusterDomain }}
{{- if .Values.zookeeper.enabled }}
zk_addr: 0.0.0.0:2181
{{- end }}
{{- end }}

{{- define "orch.servers.spec" -}}
{{- $spread := .Values.servers.spread -}}
{{- $selector := dict "matchLabels" (include "orch.labels" (list . "server") | fromYaml) -}}
{{- $host := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector | toJson -}}
terminationGracePeriodSeconds: 60
affinity:
  podAntiAffinity:
    {{- if eq $spread.hosts "required" }}
    requiredDuringSchedulingIgnoredDuringExecution: [{{ $host }}]
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution: [{ weight: 100, podAffinityTerm: {{ $host }} }]
    {{- end }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: {{ eq $spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
    labelSelector: {{ toJson $selector }}
container:
  args: {{ include "orch.args" (list . "servers" "server") }}
  env:
    - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
    # For kubectl exec.
    - { name: ORCH_ADDR, value: "https://localhost:7400" }
    - { name: ORCH_CACERT, value: /data/server/ca.pem }
    - { name: ORCH_TOKEN_FILE, value: /data/server/admin.token }
  ports:
    - { name: https, containerPort: 7400 }
    - { name: rpc, containerPort: 7401 }
    {{- if .Values.zookeeper.enabled }}
    - { name: zookeeper, containerPort: 2181 }
    {{- end }}
  {{- include "orch.probes" (list "https" "HTTPS") | nindent 2 }}
  # Services drop the pod first. On SIGTERM, a leader then transfers leadership.
  lifecycle: { preStop: { sleep: { seconds: 3 } } }
  volumeMounts: [{ name: data, mountPath: /data }]
{{- end -}}

apiVersion: apps/v1
kind: StatefulSet
{{ include "orch.metadata" (list . "server") }}
spec:
  replicas: {{ .Values.servers.replicas }}
  serviceName: {{ include "orch.name" . }}-server
  # No server is ready without the others. Updates still replace one at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "orch.labels" (list . "server") | nindent 6 }}
  template:
    {{- include "orch.pod" (dict "root" . "component" "server" "values" .Values.servers
      "image" .Values.image "secrets" (list "bootstrap-secret" "agent-secret" "admin-token")
      "spec" "orch.servers.spec") | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- if kindIs "string" .Values.servers.storage.className }}
        storageClassName: {{ quote .Values.servers.storage.className }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.servers.storage.size }} }
---
{{ include "orch.disruptionBudget" (list . "server" 1) }}
---
apiVersion: v1
kind: Service
{{ include "orch.metadata" (list . "server") }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "orch.labels" (list . "server") | nindent 4 }}
  ports:
    - { name: https, port: 7400 }
    - { name: rpc, port: 7401 }
---
{{- $service := deepCopy .Values.servers.service }}
{{- if and .Values.ingress.enabled (eq .Values.ingress.controller "traefik") }}
  {{- $_ := set $service.annotations "traefik.ingress.kubernetes.io/service.serverstransport"
    (include "orch.traefikName" .) }}
{{- end }}
apiVersion: v1
kind: Service
{{ include "orch.metadata" (list . "api" (include "orch.name" .)) }}
{{- include "orch.service" (list . "server" $service) }}
  ports:
    - { name: https, port: 7400, appProtocol: https }
{{- if .Values.zookeeper.enabled }}
---
apiVersion: v1
kind: Service
{{ include "orch.metadata" (list . "zookeeper" .Values.zookeeper.serviceName) }}
{{- include "orch.service" (list . "server" .Values.zookeeper.service) }}
  ports:
    - { name: tcp-client, port: 2181, targetPort: zookeeper }
{{- end }}
