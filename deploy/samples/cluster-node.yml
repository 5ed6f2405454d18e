# A registry node of a cluster, with images in a directory that all nodes share (NFS, a volume). For a bucket, see
# cluster-node-s3.yml. All nodes use the same file; put a load balancer in front of them. Remove `#- ` to enable a suggested
# line. docs/cluster.md has the other parts.
#
#   roadstead check cluster-node.yml        lists all mistakes
#   roadstead registry cluster-node.yml     waits for the metadata service, joins, and serves
#
# The CNCF registry can use this file, too: it ignores `cluster` and `metadata`.
version: 0.1

cluster:
  # The members of the metadata service (cluster-member.yml).
  metadata: [meta-1:7000, meta-2:7000, meta-3:7000]
  # As in cluster-member.yml; preferably set as REGISTRY_CLUSTER_SECRET instead of in this file.
  #- secret: change-me
  # This node's address for gateways and `roadstead cluster status`; by default the machine's name and the port. Preferably set
  # as REGISTRY_CLUSTER_ADVERTISE, since each node has its own.
  #- advertise: node-a.example:5000

metadata:
  # Queued notifications, on this node's local disk. Each node needs its own directory.
  dir: /var/lib/roadstead

storage:
  filesystem:
    # The same directory on all nodes.
    rootdirectory: /var/lib/registry
  delete:
    enabled: true
  cache:
    # Or redis, with the section below.
    blobdescriptor: inmemory
  maintenance:
    # Removes abandoned uploads, on one node at a time.
    uploadpurging:
      enabled: true
      age: 168h
      interval: 24h
      dryrun: false

# An optional cache that the nodes share (docs/cache.md).
# redis:
#   addrs: [redis:6379]

# Garbage collection while the nodes serve (docs/free-space.md); the same settings for all nodes. Without an interval,
# only `roadstead garbage-collect` starts a collection. The CNCF registry must not write to the storage while an interval is
# set.
#- gc:
#-   interval: 24h
#-   grace: 24h
#-   window: 24h
#-   untagged: false
#-   requests: 200

# The users, the same at each node: `roadstead htpasswd -c /etc/roadstead/htpasswd alice` (docs/authentication.md).
auth:
  htpasswd:
    realm: Registry
    path: /etc/roadstead/htpasswd

http:
  addr: :5000
  # Public URL, if the proxy in front does not send it.
  #- host: https://registry.example
  # Time for running requests at shutdown: enough for most layers. The orchestrator must wait longer before it kills the
  # process.
  draintimeout: 60s
  # Time between the stop signal and the closing of the port; /readyz answers 503 meanwhile. By default 8 s if a load balancer
  # asks /readyz, else 0. nginx does not ask, so set it behind nginx.
  #- lameduck: 5s
  debug:
    addr: localhost:5001
    prometheus:
      enabled: true

health:
  # /readyz answers 503 while the storage fails; / and /v2/ are not affected.
  storagedriver:
    enabled: true
    interval: 10s
    threshold: 3
