{{/*
A pod's metadata and spec. Takes a dict:
  root, component
  values   the component's values
  image    image or workerImage
  secrets  the keys of the Secret that the pod may read
  spec     name of a template with the rest of the spec; its key `container` is the only container
*/}}
{{- define "orch.pod" -}}
{{- $root := .root -}}
{{- $spec := include .spec $root | fromYaml -}}
{{- with $spec.Error }}{{ fail . }}{{ end -}}
{{- $container := $spec.container -}}
{{- $_ := unset $spec "container" -}}

{{- $version := print ":" (.image.tag | default $root.Chart.AppVersion) -}}
{{- with .image.digest }}{{ $version = print "@" . }}{{ end -}}
{{- $_ = set $container "name" .component -}}
{{- $_ = set $container "image" (print .image.repository $version) -}}
{{- $_ = set $container "imagePullPolicy" .image.pullPolicy -}}
{{- $_ = set $container "terminationMessagePolicy" "FallbackToLogsOnError" -}}
{{- $_ = set $container "resources" (.values.resources | default dict) -}}
{{- $_ = set $container "env" (concat $container.env (.values.env | default list)) -}}

{{- if not $container.securityContext -}}
  {{- $_ = set $container "securityContext" (include "orch.restricted" . | fromYaml) -}}
  {{- $context := deepCopy $root.Values.podSecurityContext -}}
  {{- $_ = set $spec "securityContext" (merge $context ($spec.securityContext | default dict)) -}}
{{- end -}}

{{- /* A directory, not subPath: only then do the files follow the Secret. */ -}}
{{- $items := list -}}
{{- range .secrets }}{{ $items = append $items (dict "key" . "path" .) }}{{ end -}}
{{- $secret := dict "secretName" (include "orch.secret" $root) "items" $items -}}
{{- $volumes := append ($spec.volumes | default list) (dict "name" "secrets" "secret" $secret) -}}
{{- $mount := dict "name" "secrets" "mountPath" "/etc/orch/secrets" "readOnly" true -}}
{{- $mounts := append $container.volumeMounts $mount -}}
{{- $_ = set $spec "volumes" (concat $volumes (.values.volumes | default list)) -}}
{{- $_ = set $container "volumeMounts" (concat $mounts (.values.volumeMounts | default list)) -}}

{{- /* Service links would set ORCH_… variables, which orch reads as settings. */ -}}
{{- $_ = set $spec "enableServiceLinks" false -}}
{{- $_ = set $spec "automountServiceAccountToken" false -}}
{{- $_ = set $spec "containers" (list $container) -}}
{{- with $root.Values.imagePullSecrets }}{{ $_ = set $spec "imagePullSecrets" . }}{{ end -}}
{{- $placement := pick .values "nodeSelector" "tolerations" "affinity" "priorityClassName" -}}
{{- $labels := include "orch.labels" (list $root .component) | fromYaml -}}
metadata:
  labels: {{- merge $labels (.values.podLabels | default dict) | toYaml | nindent 4 }}
  {{- with .values.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec: {{- mergeOverwrite $spec $placement | toYaml | nindent 2 }}
{{- end }}

{{- define "orch.restricted" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ALL] }
{{- end }}

{{/*
(list ROOT KEY COMMAND). The command line, from the template orch.KEY.settings and KEY.settings.
Of the chart's own settings, lists can be extended, and the others can't be changed.
*/}}
{{- define "orch.args" -}}
{{- $root := first . -}}
{{- $key := index . 1 -}}
{{- $settings := include (printf "orch.%s.settings" $key) $root | fromYaml -}}
{{- with $settings.Error }}{{ fail . }}{{ end -}}
{{- $_ := set $settings "join" (print (include "orch.serversHost" $root) ":7401") -}}
{{- $_ = set $settings "agent_secret_file" "/etc/orch/secrets/agent-secret" -}}
{{- range $name, $value := (get $root.Values $key).settings -}}
  {{- $values := ternary $value (list $value) (kindIs "slice" $value) -}}
  {{- if kindIs "slice" (get $settings $name) -}}
    {{- $values = concat (get $settings $name) $values -}}
  {{- else if or (hasKey $settings $name) (eq $name "insecure") -}}
    {{- fail (printf "%s.settings.%s is set by the chart; remove it" $key $name) -}}
  {{- end -}}
  {{- $_ = set $settings $name $values -}}
{{- end -}}
{{- $args := list (last .) -}}
{{- range $name, $value := $settings -}}
  {{- range ternary $value (list $value) (kindIs "slice" $value) -}}
    {{- /* As JSON, large numbers have no exponent. */ -}}
    {{- $text := ternary . (toJson .) (kindIs "string" .) -}}
    {{- $args = append $args (printf "--%s=%s" (replace "_" "-" $name) $text) -}}
  {{- end -}}
{{- end -}}
{{ toJson $args }}
{{- end }}

{{/* (list PORT SCHEME). A start may take 30 minutes, to read a large state. */}}
{{- define "orch.probes" -}}
startupProbe:
  httpGet: { path: /healthz, port: {{ first . }}, scheme: {{ last . }} }
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 900
livenessProbe:
  httpGet: { path: /healthz, port: {{ first . }}, scheme: {{ last . }} }
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: { path: /readyz, port: {{ first . }}, scheme: {{ last . }} }
  periodSeconds: 3
  timeoutSeconds: 3
{{- end }}

{{/* (list ROOT COMPONENT) */}}
{{- define "orch.spread" -}}
topologySpreadConstraints:
  {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
  - topologyKey: {{ . }}
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- include "orch.labels" $ | nindent 8 }}
  {{- end }}
{{- end }}

{{/* (list ROOT TOKEN_SECRET). The variables of a pod that uses the API. */}}
{{- define "orch.clientEnv" -}}
{{- $root := first . -}}
- { name: ORCH_ADDR, value: "https://{{ include "orch.apiHost" $root }}:7400" }
- { name: ORCH_CACERT, value: /tmp/ca.pem }
- name: ORCH_TOKEN
  valueFrom:
    secretKeyRef:
      name: {{ last . | default (include "orch.secret" $root) | quote }}
      key: {{ empty (last .) | ternary "admin-token" "token" }}
{{- end }}

{{- define "orch.fetchAuthority" -}}
orch ca fetch --join {{ include "orch.serversHost" . }}:7401 \
  --agent-secret-file /etc/orch/secrets/agent-secret --out "$ORCH_CACERT"
{{- end }}
