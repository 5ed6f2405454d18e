# Rendered by deploy/kubernetes/render.
# One member at a time, whatever podDisruptionBudget says for the other pods.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "metadata"
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: "metadata"}
---
# The metadata service: members that coordinate the nodes. They store no images.
apiVersion: v1
kind: Service
metadata:
  name: metadata
  labels:
    app: metadata
    app.kubernetes.io/instance: registry
    app.kubernetes.io/name: roadstead
spec:
  # Gives each member a name: metadata-1.metadata and so on.
  clusterIP: None
  # Members must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {app: metadata}
  ports:
    - {name: cluster, port: 7000}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: metadata
  labels:
    app: metadata
    app.kubernetes.io/instance: registry
    app.kubernetes.io/name: roadstead
spec:
  serviceName: metadata
  replicas: 3
  # Members are numbered from 1.
  ordinals: {start: 1}
  # Start all at once, since a single member never becomes ready. Rolling updates still go one by one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: metadata}
  template:
    metadata:
      labels:
        app: metadata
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
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app: metadata
          maxSkew: 1
          minDomains: 3
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
        - labelSelector:
            matchLabels:
              app: metadata
          maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
      terminationGracePeriodSeconds: 30
      containers:
        - name: metadata
          image: roadstead:1.2.0
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          command: [roadstead, metadata, /etc/roadstead/config/config.yml]
          env:
            - name: REGISTRY_METADATA_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: REGISTRY_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  key: secret
                  name: cluster
          ports:
            - {name: cluster, containerPort: 7000}
            - {name: debug, containerPort: 7001}
          readinessProbe:
            httpGet: {path: /readyz, port: debug, scheme: HTTP}
            periodSeconds: 5
            timeoutSeconds: 6
          livenessProbe:
            httpGet: {path: /livez, port: debug, scheme: HTTP}
            periodSeconds: 5
            timeoutSeconds: 6
            failureThreshold: 6
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 64Mi
          volumeMounts:
            - {name: config, mountPath: /etc/roadstead/config}
            - {name: log, mountPath: /var/lib/roadstead}
      volumes:
        - name: config
          secret: {secretName: metadata-config}
  volumeClaimTemplates:
    # With the API server's defaults, so that tools such as Argo CD see no difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: log
      spec:
        volumeMode: Filesystem
        # Each log entry is synced: choose a disk with fast syncs rather than a large one.
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: "2Gi"}
