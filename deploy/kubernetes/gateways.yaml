# Rendered by deploy/kubernetes/render.
# The registry's address for clients.
apiVersion: v1
kind: Service
metadata:
  name: "registry"
  labels:
    app: gateways
    app.kubernetes.io/instance: registry
    app.kubernetes.io/name: roadstead
spec:
  type: "LoadBalancer"
  externalTrafficPolicy: "Local"
  selector: {app: "gateways"}
  ports:
    - name: https
      port: 443
      targetPort: https
    # Redirects to HTTPS.
    - {name: http, port: 80, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "gateways"
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: "gateways"}
---
# The addresses of the ready nodes, for gateways while the metadata service has no quorum (gateway.fallback).
apiVersion: v1
kind: Service
metadata:
  name: nodes
  labels:
    app: nodes
    app.kubernetes.io/instance: registry
    app.kubernetes.io/name: roadstead
spec:
  clusterIP: None
  selector: {app: nodes}
  ports:
    - {name: registry, port: 5000}
---
# The gateways, which clients reach through the Service registry.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: gateways
  labels:
    app: gateways
    app.kubernetes.io/instance: registry
    app.kubernetes.io/name: roadstead
spec:
  replicas: 2
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {app: gateways}
  template:
    metadata:
      labels:
        app: gateways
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
                  app: gateways
              topologyKey: kubernetes.io/hostname
            weight: 100
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app: gateways
          maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
        - labelSelector:
            matchLabels:
              app: gateways
          maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
      # Longer than preStop, gateway.timeouts.lameduck and gateway.timeouts.drain together.
      terminationGracePeriodSeconds: 90
      initContainers:
        # An older member would stop at a command of a newer gateway.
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
            - name: REGISTRY_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  key: secret
                  name: cluster
          volumeMounts:
            - {name: config, mountPath: /etc/roadstead/config}
            - {name: state, mountPath: /var/lib/roadstead}
            - {name: tls, mountPath: /etc/roadstead/tls}
          resources:
            limits:
              memory: 1536Mi
            requests:
              cpu: 250m
              memory: 128Mi
      containers:
        - name: gateway
          image: roadstead:1.2.0
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          command: [roadstead, gateway, /etc/roadstead/config/config.yml]
          env:
            - name: REGISTRY_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  key: secret
                  name: cluster
          ports:
            - {name: https, containerPort: 8443}
            - {name: http, containerPort: 8080}
            - {name: debug, containerPort: 5001}
          readinessProbe:
            httpGet: {path: /readyz, port: https, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 6
          livenessProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 6
            failureThreshold: 6
          lifecycle:
            preStop:
              # Accept connections until the load balancer has removed this pod.
              exec: {command: [sleep, "10"]}
          resources:
            limits:
              memory: 1536Mi
            requests:
              cpu: 250m
              memory: 128Mi
          volumeMounts:
            - {name: config, mountPath: /etc/roadstead/config}
            - {name: state, mountPath: /var/lib/roadstead}
            - {name: tls, mountPath: /etc/roadstead/tls}
      volumes:
        - name: config
          secret: {secretName: gateways-config}
        - name: state
          emptyDir: {}
        - name: tls
          secret: {secretName: "registry-tls"}
