{{- define "orch.agents.settings" -}}
# No name: those of Kubernetes nodes may contain dots. The default comes from the host name.
address: $(HOST_IP)
runtime: docker
docker_socket: /engine/{{ base .Values.agents.dockerSocket }}
data_dir: /var/lib/orch/{{ .Release.Namespace }}.{{ include "orch.name" . }}
secrets_dir: /run/orch.{{ .Release.Namespace }}.{{ include "orch.name" . }}
health_addr: $(HOST_IP):{{ .Values.agents.healthPort }}
{{- end }}

{{- define "orch.agents.spec" -}}
{{- $settings := include "orch.agents.settings" . | fromYaml -}}
{{- $docker := .Values.agents.dockerRoot | default "/var/lib/docker" -}}
# The agent checks published ports, and measures the processes of containers. With the host's PIDs
# and control groups, the guard of a backup's pause also outlives the pod.
hostNetwork: true
hostPID: true
dnsPolicy: ClusterFirstWithHostNet
container:
  args: {{ include "orch.args" (list . "agents" "agent") }}
  # The engine's socket gives all rights anyway.
  securityContext: { privileged: true, runAsUser: 0, runAsGroup: 0 }
  env:
    - { name: HOST_IP, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
  ports: [{ name: health, containerPort: {{ .Values.agents.healthPort }} }]
  {{- include "orch.probes" (list "health" "HTTP") | nindent 2 }}
  volumeMounts:
    # The directory, since an engine that restarts creates a new socket.
    - { name: engine, mountPath: /engine, mountPropagation: HostToContainer }
    # With version 1 of control groups, even a privileged container sees only its own.
    - { name: cgroups, mountPath: /sys/fs/cgroup }
    # At the same paths as on the host, from where the engine mounts them into containers.
    - { name: data, mountPath: {{ $settings.data_dir }} }
    # Without it, the agent sees neither the directories of volumes nor the disks mounted in them.
    - { name: docker, mountPath: {{ $docker }}, mountPropagation: HostToContainer }
    - { name: task-secrets, mountPath: {{ $settings.secrets_dir }} }
volumes:
  - { name: engine, hostPath: { path: {{ dir .Values.agents.dockerSocket }}, type: Directory } }
  - { name: cgroups, hostPath: { path: /sys/fs/cgroup, type: Directory } }
  - { name: data, hostPath: { path: {{ $settings.data_dir }}, type: DirectoryOrCreate } }
  - { name: docker, hostPath: { path: {{ $docker }}, type: DirectoryOrCreate } }
  - { name: task-secrets, hostPath: { path: {{ $settings.secrets_dir }}, type: DirectoryOrCreate } }
{{- end }}

{{- if .Values.agents.enabled -}}
apiVersion: apps/v1
kind: DaemonSet
{{ include "orch.metadata" (list . "agent") }}
spec:
  selector:
    matchLabels: {{- include "orch.labels" (list . "agent") | nindent 6 }}
  template:
    {{- include "orch.pod" (dict "root" . "component" "agent" "values" .Values.agents
      "image" .Values.image "secrets" (list "agent-secret") "spec" "orch.agents.spec")
      | nindent 4 }}
{{- end }}
