# Values of the chart. docs/kubernetes.md has the steps, and a table of names in other charts.

nameOverride: ""
# The name of all objects; by default the release's name, with `roadstead` if that is not part of it.
fullnameOverride: ""

image:
  # Build it from deploy/image/Dockerfile.
  repository: roadstead
  # By default the chart's appVersion.
  tag: ""
  # By default Always for the tag `latest`, else IfNotPresent.
  pullPolicy: ""
imagePullSecrets: []
#  - name: registry-login

# `true` installs a cluster: members of the metadata service, registry nodes and gateways. It needs secrets.clusterSecretRef,
# and a storage that the nodes share: a bucket, or a ReadWriteMany volume.
cluster:
  enabled: false
  # Whether pods have IPv6 addresses only.
  ipv6: false
  # Stops all nodes before a new one starts. For one upgrade: to switch the login off, to replace the HTTP secret without its
  # previous value, or with Argo CD for another kind of login.
  recreateNodes: false
  # A Job that asks the running cluster before `helm rollback` or a sync of Argo CD, and refuses what Helm refuses in an upgrade.
  checkChanges: true

  # The metadata service. Values with the names of top-level ones replace those: nodeSelector, affinity, tolerations,
  # priorityClassName.
  members:
    # 1, 3 or 5. For another number, Helm prints the steps.
    replicas: 3
    # Each log entry is synced: choose a disk with fast syncs rather than a large one. Cannot be changed later.
    persistence:
      storageClass: ""
      size: 2Gi
    resources:
      requests: {cpu: 100m, memory: 64Mi}
      limits: {memory: 512Mi}
    # One member on each machine, so that the loss of a machine keeps the quorum. With fewer than three machines, a member waits
    # (Pending); without minDomains, two members would share a machine. `[]` allows that, for a test.
    topologySpreadConstraints:
      - maxSkew: 1
        minDomains: 3
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: DoNotSchedule
      # In different zones, if there are several. A member stays in the zone of its volume.
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
    podAnnotations: {}
    podLabels: {}
    extraEnvVars: []
    extraVolumes: []
    extraVolumeMounts: []
    # Additional settings of the members' config.yml.
    configData: {}

  # The gateways, which clients reach through the Service. Values with the names of top-level ones replace those, as above.
  gateways:
    replicaCount: 2
    autoscaling:
      enabled: false
      minReplicas: 2
      maxReplicas: 6
      targetCPUUtilizationPercentage: 70
      targetMemoryUtilizationPercentage:
      behavior:
        scaleDown: {stabilizationWindowSeconds: 600}
    resources:
      requests: {cpu: 250m, memory: 128Mi}
      # Enough for the default gateway.limits, with the kernel's socket buffers: see "Memory" in gateway/DESIGN.md.
      limits: {memory: 1536Mi}
    # Longer than 10 s, gateway.timeouts.lameduck and gateway.timeouts.drain together.
    terminationGracePeriodSeconds: 90
    topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
    podAnnotations: {}
    podLabels: {}
    extraEnvVars: []
    extraVolumes: []
    extraVolumeMounts: []
    # Additional settings of the gateways' config.yml.
    configData: {}

# Registry pods: by default 1, and 2 in a cluster. A single registry has its storage for itself, so more need the cluster.
replicaCount:
# For the nodes of a cluster.
autoscaling:
  enabled: false
  minReplicas: 2
  maxReplicas: 12
  # Of resources.requests.cpu: set that to a node's intended usage, such as 500m.
  targetCPUUtilizationPercentage: 70
  targetMemoryUtilizationPercentage:
  behavior:
    # Avoids removing nodes between two waves of pushes.
    scaleDown: {stabilizationWindowSeconds: 600}
# For the registry, or for nodes and gateways, by default {maxUnavailable: 1}. Members always go one at a time.
podDisruptionBudget: {}

# The storage driver: filesystem (the default), or one whose settings are in the value of the same name. Keys of an account among
# these settings are stored in a Secret of the chart.
storage: ""
# Settings of storage.s3 in config.yml (docs/storage.md): bucket, region, regionendpoint, rootdirectory ...
s3: {}
# Settings of storage.azure (docs/storage.md): accountname, container, rootdirectory ... For a workload identity also
# credentials: {type: default_credentials}.
azure: {}
# Settings of storage.gcs (docs/storage.md): bucket, rootdirectory ...
gcs: {}

# The volume of the images; with a bucket, that of open uploads and queued notifications, for which 1Gi is enough.
# Once it exists, only its size can change, and only upwards.
persistence:
  # `false` loses the content with the pod.
  enabled: true
  existingClaim: ""
  subPath: ""
  # ReadWriteMany for a cluster.
  accessMode: ReadWriteOnce
  # `-` for a volume that you have created, without a class.
  storageClass: ""
  size: 10Gi
  annotations:
    # `helm uninstall` keeps the images.
    helm.sh/resource-policy: keep

# A cache of the bucket's blobs on each registry pod's disk (docs/cache.md).
diskCache:
  enabled: false
  # The most that the cache takes; for a single registry also the size of its volume, which cannot shrink.
  size: 50Gi
  # Patterns of repositories whose images are kept whole, such as prod/**.
  pinned: []
  # For a single registry, as in `persistence`.
  storageClass: ""
  # For a cluster: a directory of each machine, which outlasts the pods. It serves one pod at a time. The namespace must admit
  # hostPath volumes, and an init container that runs as root. With "" the cache is an emptyDir: each rollout empties it.
  hostPath: /var/cache/roadstead

# A CronJob that backs the storage up (docs/backup.md). Set either existingClaim or secretRef.
backup:
  enabled: false
  schedule: "0 3 * * *"
  # The number of backups. They share their layers.
  keep: 7
  # A volume for the backups, which go to its directory `registry`.
  existingClaim: ""
  # For a bucket: a Secret with the key `target.yml`, a configuration whose section `storage` names it.
  secretRef: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# The chart creates no random secrets. A name that ends with Ref is that of an existing Secret. Other values are stored in a Secret
# of the chart.
secrets:
  # The users: a Secret with the key `htpasswd`, or the content of that file, lines from `htpasswd -nbB alice secret`. Without
  # both, every client may pull and push, unless configData.auth is set.
  htpasswdSecretRef: ""
  htpasswd: ""
  # A Secret with the key `secret`, which all processes of the cluster share. With certificates instead, set
  # configData.cluster.tls, and mount them in all three parts.
  clusterSecretRef: ""
  # The former clusterSecretRef, during a change of the secret: upgrade with both, and again without this one when
  # `roadstead cluster status` says so.
  previousClusterSecretRef: ""
  # http.secret: a Secret with the key `haSharedSecret`, or the text. Rarely necessary: the registry or the cluster creates one.
  haSharedSecretRef: ""
  haSharedSecret: ""
  # http.previoussecret, while that one is being changed: what it was before, in the same two forms. The text is `generated` if
  # there was none.
  previousHaSharedSecretRef: ""
  previousHaSharedSecret: ""
  # Keys for the bucket: a Secret with s3AccessKey and s3SecretKey, or the texts. Not needed if the pods have a role.
  s3:
    secretRef: ""
    accessKey: ""
    secretKey: ""
  # The key of the Azure account: a Secret with azureAccountKey, or the text.
  azure:
    secretRef: ""
    accountKey: ""
    # Other names of azure.accountname and azure.container.
    accountName: ""
    container: ""
  # The key of a Google service account: a Secret with key.json, or the content of that file. Not needed with Workload Identity.
  gcs:
    secretRef: ""
    key: ""

# A pull-through cache of one registry. For several, set configData.mirrors (docs/mirroring.md).
proxy:
  enabled: false
  remoteurl: https://registry-1.docker.io
  # Its login: a Secret with proxyUsername and proxyPassword, or the texts.
  secretRef: ""
  username: ""
  password: ""

# Copies images from other sites and registries (docs/replication.md).
replication:
  # The name of this site. A site from which others only pull needs nothing else.
  site: ""
  # The settings of replication.peers in config.yml. A password or token among them is stored in a Secret of the chart.
  peers: {}
#    us:
#      remoteurl: https://us.registry.example.com
#      # The login at the peer: a Secret with the keys `username` and `password`.
#      secretRef: us-login
#      pull:
#        - {repositories: ["team/**"], deletions: follow}

# Any setting as a variable (storage.delete.enabled is REGISTRY_STORAGE_DELETE_ENABLED).
extraEnvVars: []
#  - name: REGISTRY_REDIS_PASSWORD
#    valueFrom:
#      secretKeyRef: {name: redis, key: redis-password}
# All variables in a Secret or ConfigMap.
extraEnvFrom: []
#  - secretRef: {name: registry-settings}

# A Secret with tls.crt and tls.key: the registry, or in a cluster the gateways, serve HTTPS.
tlsSecretName: ""
# The URL for clients, if a proxy in front does not send scheme and host.
externalURL: ""

service:
  type: ClusterIP
  port: 5000
  # In a cluster with TLS: another port, which redirects to HTTPS, such as 80.
  redirectPort:
  nodePort:
  clusterIP: ""
  loadBalancerIP: ""
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  # Local keeps the clients' addresses.
  externalTrafficPolicy: ""
  sessionAffinity: ""
  sessionAffinityConfig: {}
  annotations: {}
  labels: {}

ingress:
  enabled: false
  # By default the default IngressClass.
  className: ""
  hosts: []
  path: /
  tls: []
  #  - secretName: registry-tls
  #    hosts: [registry.example.com]
  labels: {}
  annotations:
    # Layers have any size, and take minutes.
    nginx.ingress.kubernetes.io/proxy-body-size: "0"
    nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "900"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "900"

# A route of the Gateway API. If the registry serves HTTPS, also a BackendTLSPolicy for the first of `hostnames`.
httpRoute:
  enabled: false
  parentRefs: []
  #  - {name: public, namespace: gateways, sectionName: https}
  hostnames: []
  filters: []
  # No limit: layers take minutes, and Envoy's default is 15 s. `null` for a controller without time-outs.
  timeouts: {request: 0s}
  labels: {}
  annotations: {}

# Limits connections to those of clients, of Prometheus, and between the pods.
networkPolicy:
  enabled: false
  # Peers that may read metrics: by default all pods.
  metricsFrom:
    - namespaceSelector: {}

metrics:
  # Opens the debug address to other pods. They can only read it, but need no login: limit them with networkPolicy.
  enabled: false
  # Of the Service NAME-metrics.
  port: 5001
  # For the Prometheus Operator. It may look for a label, such as `release: kube-prometheus-stack`.
  serviceMonitor:
    enabled: false
    interval: ""
    labels: {}
  # Alerts: monitoring/alerts.yml and these.
  prometheusRule:
    enabled: false
    rules:
    #  - {alert: Quiet, expr: "sum(rate(registry_http_requests_total[1h])) == 0", for: 1h}
    labels: {}
  # A ConfigMap that Grafana's sidecar loads.
  dashboard:
    enabled: false
    labels: {grafana_dashboard: "1"}
    annotations: {}

# For the registry pods, to give them a cloud role or identity.
serviceAccount:
  create: false
  name: ""
  annotations: {}

# With the default `limits`, a memory limit of 2Gi is enough, socket buffers included: see "Memory" in docs/running.md.
resources:
  requests: {cpu: 100m, memory: 128Mi}
deployment:
  annotations: {}
  labels: {}
podAnnotations: {}
podLabels: {}
nodeSelector: {}
affinity: {}
tolerations: []
priorityClassName: ""
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway
# Longer than http.lameduck (8 s, since /readyz is asked) and http.draintimeout together.
terminationGracePeriodSeconds: 75
initContainers: []
extraVolumes: []
extraVolumeMounts: []

# Of all pods. `enabled: false` leaves the choice to the platform, as OpenShift wants it.
securityContext:
  enabled: true
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Otherwise each start visits all files.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
containerSecurityContext:
  enabled: true
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# The registry's config.yml (docs/configuration.md). The chart adds storage driver, users, certificate, addresses and cluster.
# Put tags, names and ids that look like numbers in quotes: "1.10".
configData:
  version: 0.1
  log:
    formatter: json
  # Limits for each client, at nodes and gateways (docs/running.md). Under overload, clients share fairly without them.
  # limits:
  #   clients: {rate: 100/s, burst: 500, transfers: 64, dryrun: true}
  storage:
    # Lets clients delete tags and images.
    delete:
      enabled: false
    cache:
      blobdescriptor: inmemory
    maintenance:
      uploadpurging:
        enabled: true
        age: 168h
        interval: 24h
        dryrun: false
  http:
    draintimeout: 60s
    debug:
      prometheus:
        enabled: true
  health:
    storagedriver:
      enabled: true
      interval: 10s
      threshold: 3
