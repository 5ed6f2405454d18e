# Rendered by deploy/kubernetes/render.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "nodes"
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: "nodes"}
---
# The registry nodes, which are stateless and scale with the load.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: "nodes"
  labels:
    app: nodes
    app.kubernetes.io/instance: registry
    app.kubernetes.io/name: roadstead
spec:
  # The autoscaler sets the number of replicas.
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  # Time for the gateways to find a new node before an old one stops.
  minReadySeconds: 10
  selector:
    matchLabels: {app: "nodes"}
  template:
    metadata:
      labels:
        app: nodes
        app.kubernetes.io/instance: registry
        app.kubernetes.io/name: roadstead
    spec:
      automountServiceAccountToken: false
      # Kubernetes would set variables such as REGISTRY_PORT for its Services, which count as settings.
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app: nodes
              topologyKey: kubernetes.io/hostname
            weight: 100
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app: nodes
          maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
        - labelSelector:
            matchLabels:
              app: nodes
          maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
      # Longer than http.lameduck (8 s, since /readyz is asked) and http.draintimeout together.
      terminationGracePeriodSeconds: 75
      initContainers:
        # An older member would stop at a command of a newer node.
        - name: members-first
          image: roadstead:1.2.0
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          command:
            - sh
            - -c
            - |
              older() {
                roadstead cluster status --config /etc/roadstead/config/config.yml | awk -v own="$(roadstead --version)" '
                  function number(version) { split(version, part, "."); return part[1] * 1e6 + part[2] * 1e3 + part[3] }
                  BEGIN { sub(/.* /, "", own) }
                  NF == 0 { members = 0 }
                  members && $NF ~ /^[0-9]/ && number($NF) < number(own) { older = 1 }
                  $1 == "MEMBER" { members = 1 }
                  END { exit !older }'
              }
              while older; do echo "waiting until the metadata service is upgraded"; sleep 2; done
          env:
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: REGISTRY_CLUSTER_ADVERTISE
              value: $(POD_IP):5000
            - name: REGISTRY_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  key: secret
                  name: cluster
            - name: REGISTRY_STORAGE_S3_ACCESSKEY
              valueFrom:
                secretKeyRef:
                  key: accesskey
                  name: bucket
                  optional: true
            - name: REGISTRY_STORAGE_S3_SECRETKEY
              valueFrom:
                secretKeyRef:
                  key: secretkey
                  name: bucket
                  optional: true
          volumeMounts:
            - {name: config, mountPath: /etc/roadstead/config}
            - {name: users, mountPath: /etc/roadstead/users}
            - {name: state, mountPath: /var/lib/roadstead}
            - {name: temporary, mountPath: /tmp}
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 128Mi
      containers:
        - name: node
          image: roadstead:1.2.0
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          command: [roadstead, registry, /etc/roadstead/config/config.yml]
          env:
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: REGISTRY_CLUSTER_ADVERTISE
              value: $(POD_IP):5000
            - name: REGISTRY_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  key: secret
                  name: cluster
            - name: REGISTRY_STORAGE_S3_ACCESSKEY
              valueFrom:
                secretKeyRef:
                  key: accesskey
                  name: bucket
                  optional: true
            - name: REGISTRY_STORAGE_S3_SECRETKEY
              valueFrom:
                secretKeyRef:
                  key: secretkey
                  name: bucket
                  optional: true
          ports:
            - {name: registry, containerPort: 5000}
            - {name: debug, containerPort: 5001}
          # The port opens when the storage is free: 40 s after a crash of its last user. A node of a cluster needs the metadata
          # service only at the first installation.
          startupProbe:
            httpGet: {path: /livez, port: registry, scheme: HTTP}
            periodSeconds: 2
            timeoutSeconds: 6
            failureThreshold: 150
          readinessProbe:
            httpGet: {path: /readyz, port: registry, scheme: HTTP}
            periodSeconds: 5
            timeoutSeconds: 6
          livenessProbe:
            httpGet: {path: /livez, port: registry, scheme: HTTP}
            periodSeconds: 5
            timeoutSeconds: 6
            failureThreshold: 6
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 128Mi
          volumeMounts:
            - {name: config, mountPath: /etc/roadstead/config}
            - {name: users, mountPath: /etc/roadstead/users}
            - {name: state, mountPath: /var/lib/roadstead}
            - {name: temporary, mountPath: /tmp}
      volumes:
        - name: config
          secret: {secretName: nodes-config}
        - name: users
          secret:
            secretName: "users"
            items: [{key: htpasswd, path: htpasswd}]
        - name: state
          emptyDir: {}
        - name: temporary
          emptyDir: {}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: nodes
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: nodes}
  minReplicas: 2
  maxReplicas: 12
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: 70}
  behavior:
    scaleDown:
      stabilizationWindowSeconds: 600
