# Generated from config/helm/orch by scripts/chart render. Make changes in kustomization.yaml.
---
# Source: orch/templates/proxies.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orch-proxy
  namespace: "orch"
  labels:
    app.kubernetes.io/name: orch
    app.kubernetes.io/instance: "orch"
    app.kubernetes.io/component: proxy
    app.kubernetes.io/version: "0.6.0"
spec:
  maxUnavailable: 25%
  selector:
    matchLabels:
      app.kubernetes.io/name: orch
      app.kubernetes.io/instance: "orch"
      app.kubernetes.io/component: proxy
---
# Source: orch/templates/servers.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orch-server
  namespace: "orch"
  labels:
    app.kubernetes.io/name: orch
    app.kubernetes.io/instance: "orch"
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.6.0"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: orch
      app.kubernetes.io/instance: "orch"
      app.kubernetes.io/component: server
---
# Source: orch/templates/workers.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orch-worker
  namespace: "orch"
  labels:
    app.kubernetes.io/name: orch
    app.kubernetes.io/instance: "orch"
    app.kubernetes.io/component: worker
    app.kubernetes.io/version: "0.6.0"
spec:
  maxUnavailable: 25%
  selector:
    matchLabels:
      app.kubernetes.io/name: orch
      app.kubernetes.io/instance: "orch"
      app.kubernetes.io/component: worker
---
# Source: orch/templates/proxies.yaml
apiVersion: v1
kind: Service
metadata:
  name: orch-proxy
  namespace: "orch"
  labels:
    app.kubernetes.io/name: orch
    app.kubernetes.io/instance: "orch"
    app.kubernetes.io/component: proxy
    app.kubernetes.io/version: "0.6.0"
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: orch
    app.kubernetes.io/instance: "orch"
    app.kubernetes.io/component: proxy
  ports:
    - { name: http, port: 80 }
    - { name: https, port: 443 }
---
# Source: orch/templates/servers.yaml
apiVersion: v1
kind: Service
metadata:
  name: orch-server
  namespace: "orch"
  labels:
    app.kubernetes.io/name: orch
    app.kubernetes.io/instance: "orch"
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.6.0"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: orch
    app.kubernetes.io/instance: "orch"
    app.kubernetes.io/component: server
  ports:
    - { name: https, port: 7400 }
    - { name: rpc, port: 7401 }
---
# Source: orch/templates/servers.yaml
apiVersion: v1
kind: Service
metadata:
  name: orch
  namespace: "orch"
  labels:
    app.kubernetes.io/name: orch
    app.kubernetes.io/instance: "orch"
    app.kubernetes.io/component: api
    app.kubernetes.io/version: "0.6.0"
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: orch
    app.kubernetes.io/instance: "orch"
    app.kubernetes.io/component: server
  ports:
    - { name: https, port: 7400, appProtocol: https }
---
# Source: orch/templates/proxies.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orch-proxy
  namespace: "orch"
  labels:
    app.kubernetes.io/name: orch
    app.kubernetes.io/instance: "orch"
    app.kubernetes.io/component: proxy
    app.kubernetes.io/version: "0.6.0"
spec:
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 25% }
  selector:
    matchLabels:
      app.kubernetes.io/name: orch
      app.kubernetes.io/instance: "orch"
      app.kubernetes.io/component: proxy
  template:
    metadata:
      labels:
        app.kubernetes.io/component: proxy
        app.kubernetes.io/instance: orch
        app.kubernetes.io/name: orch
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - proxy
        - --agent-secret-file=/etc/orch/secrets/agent-secret
        - --data-dir=/data/proxy
        - --health-addr=0.0.0.0:7403
        - --join=orch-server.orch.svc.cluster.local:7401
        - --name=$(POD_NAME)
        - --proxy-drain-timeout=20s
        - --proxy-http-port=80
        - --proxy-https-port=443
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        image: orch:0.6.0
        imagePullPolicy: IfNotPresent
        lifecycle:
          preStop:
            sleep:
              seconds: 5
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /healthz
            port: health
            scheme: HTTP
          periodSeconds: 10
          timeoutSeconds: 5
        name: proxy
        ports:
        - containerPort: 80
          name: http
        - containerPort: 443
          name: https
        - containerPort: 7403
          name: health
        readinessProbe:
          httpGet:
            path: /readyz
            port: health
            scheme: HTTP
          periodSeconds: 3
          timeoutSeconds: 3
        resources:
          requests:
            cpu: 100m
            memory: 64Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 900
          httpGet:
            path: /healthz
            port: health
            scheme: HTTP
          periodSeconds: 2
          timeoutSeconds: 2
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /data
          name: data
        - mountPath: /etc/orch/secrets
          name: secrets
          readOnly: true
      enableServiceLinks: false
      securityContext:
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65534
        runAsNonRoot: true
        runAsUser: 65534
        seccompProfile:
          type: RuntimeDefault
        sysctls:
        - name: net.ipv4.ip_unprivileged_port_start
          value: "0"
      terminationGracePeriodSeconds: 35
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: proxy
            app.kubernetes.io/instance: orch
            app.kubernetes.io/name: orch
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: proxy
            app.kubernetes.io/instance: orch
            app.kubernetes.io/name: orch
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - emptyDir: {}
        name: data
      - name: secrets
        secret:
          items:
          - key: agent-secret
            path: agent-secret
          secretName: orch
---
# Source: orch/templates/workers.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orch-worker
  namespace: "orch"
  labels:
    app.kubernetes.io/name: orch
    app.kubernetes.io/instance: "orch"
    app.kubernetes.io/component: worker
    app.kubernetes.io/version: "0.6.0"
spec:
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 25% }
  selector:
    matchLabels:
      app.kubernetes.io/name: orch
      app.kubernetes.io/instance: "orch"
      app.kubernetes.io/component: worker
  template:
    metadata:
      labels:
        app.kubernetes.io/component: worker
        app.kubernetes.io/instance: orch
        app.kubernetes.io/name: orch
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - agent
        - --address=$(POD_IP)
        - --agent-secret-file=/etc/orch/secrets/agent-secret
        - --data-dir=/data/agent
        - --disk=10Gi
        - --dns-addr=none
        - --drain-on-stop=300s
        - --health-addr=0.0.0.0:7403
        - --join=orch-server.orch.svc.cluster.local:7401
        - --name=$(POD_NAME)
        - --network-port=0
        - --runtime=process
        - --secrets-dir=/dev/shm
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        image: orch-worker:0.6.0
        imagePullPolicy: IfNotPresent
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /healthz
            port: health
            scheme: HTTP
          periodSeconds: 10
          timeoutSeconds: 5
        name: worker
        ports:
        - containerPort: 7403
          name: health
        readinessProbe:
          httpGet:
            path: /readyz
            port: health
            scheme: HTTP
          periodSeconds: 3
          timeoutSeconds: 3
        resources:
          limits:
            cpu: 1
            memory: 1Gi
          requests:
            cpu: 250m
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 900
          httpGet:
            path: /healthz
            port: health
            scheme: HTTP
          periodSeconds: 2
          timeoutSeconds: 2
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /data
          name: data
        - mountPath: /tmp
          name: tmp
        - mountPath: /etc/orch/secrets
          name: secrets
          readOnly: true
      enableServiceLinks: false
      securityContext:
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65534
        runAsNonRoot: true
        runAsUser: 65534
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 360
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: worker
            app.kubernetes.io/instance: orch
            app.kubernetes.io/name: orch
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: worker
            app.kubernetes.io/instance: orch
            app.kubernetes.io/name: orch
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - emptyDir: {}
        name: data
      - emptyDir: {}
        name: tmp
      - name: secrets
        secret:
          items:
          - key: agent-secret
            path: agent-secret
          secretName: orch
---
# Source: orch/templates/proxies.yaml
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: orch-proxy
  namespace: "orch"
  labels:
    app.kubernetes.io/name: orch
    app.kubernetes.io/instance: "orch"
    app.kubernetes.io/component: proxy
    app.kubernetes.io/version: "0.6.0"
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: orch-proxy
  minReplicas: 3
  maxReplicas: 20
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: { type: Utilization, averageUtilization: 70 }
---
# Source: orch/templates/workers.yaml
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: orch-worker
  namespace: "orch"
  labels:
    app.kubernetes.io/name: orch
    app.kubernetes.io/instance: "orch"
    app.kubernetes.io/component: worker
    app.kubernetes.io/version: "0.6.0"
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: orch-worker
  minReplicas: 5
  maxReplicas: 100
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: { type: Utilization, averageUtilization: 70 }
---
# Source: orch/templates/servers.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: orch-server
  namespace: "orch"
  labels:
    app.kubernetes.io/name: orch
    app.kubernetes.io/instance: "orch"
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.6.0"
spec:
  replicas: 3
  serviceName: orch-server
  # No server is ready without the others. Updates still replace one at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: orch
      app.kubernetes.io/instance: "orch"
      app.kubernetes.io/component: server
  template:
    metadata:
      labels:
        app.kubernetes.io/component: server
        app.kubernetes.io/instance: orch
        app.kubernetes.io/name: orch
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: server
                  app.kubernetes.io/instance: orch
                  app.kubernetes.io/name: orch
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      containers:
      - args:
        - server
        - --admin-token-file=/etc/orch/secrets/admin-token
        - --advertise-api=$(POD_NAME).orch-server.orch.svc.cluster.local:7400
        - --advertise-rpc=$(POD_NAME).orch-server.orch.svc.cluster.local:7401
        - --agent-secret-file=/etc/orch/secrets/agent-secret
        - --allow-upgrade=false
        - --api-addr=0.0.0.0:7400
        - --bootstrap-secret-file=/etc/orch/secrets/bootstrap-secret
        - --data-dir=/data/server
        - --expect=3
        - --join=orch-server.orch.svc.cluster.local:7401
        - --name=$(POD_NAME)
        - --rpc-addr=0.0.0.0:7401
        - --tls-name=orch
        - --tls-name=orch.orch
        - --tls-name=orch.orch.svc
        - --tls-name=orch.orch.svc.cluster.local
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: ORCH_ADDR
          value: https://localhost:7400
        - name: ORCH_CACERT
          value: /data/server/ca.pem
        - name: ORCH_TOKEN_FILE
          value: /data/server/admin.token
        image: orch:0.6.0
        imagePullPolicy: IfNotPresent
        lifecycle:
          preStop:
            sleep:
              seconds: 3
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /healthz
            port: https
            scheme: HTTPS
          periodSeconds: 10
          timeoutSeconds: 5
        name: server
        ports:
        - containerPort: 7400
          name: https
        - containerPort: 7401
          name: rpc
        readinessProbe:
          httpGet:
            path: /readyz
            port: https
            scheme: HTTPS
          periodSeconds: 3
          timeoutSeconds: 3
        resources:
          requests:
            cpu: 100m
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 900
          httpGet:
            path: /healthz
            port: https
            scheme: HTTPS
          periodSeconds: 2
          timeoutSeconds: 2
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /data
          name: data
        - mountPath: /etc/orch/secrets
          name: secrets
          readOnly: true
      enableServiceLinks: false
      securityContext:
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65534
        runAsNonRoot: true
        runAsUser: 65534
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: server
            app.kubernetes.io/instance: orch
            app.kubernetes.io/name: orch
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - name: secrets
        secret:
          items:
          - key: bootstrap-secret
            path: bootstrap-secret
          - key: agent-secret
            path: agent-secret
          - key: admin-token
            path: admin-token
          secretName: orch
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
