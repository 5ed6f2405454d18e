# A registry node of a cluster, with images in a bucket (docs/cluster.md, docs/storage.md). All nodes use the same file; put a load
# balancer in front of them. Remove `#- ` to enable a suggested line.
#
#   roadstead check cluster-node-s3.yml        lists all mistakes
#   roadstead registry cluster-node-s3.yml     waits for the metadata service, joins, and serves
version: 0.1

cluster:
  metadata: [meta-1:7000, meta-2:7000, meta-3:7000]
  # As in cluster-member.yml; preferably set as REGISTRY_CLUSTER_SECRET instead of in this file.
  #- secret: change-me
  # This node's address; preferably set as REGISTRY_CLUSTER_ADVERTISE, since each node has its own.
  #- advertise: node-a.example:5000

metadata:
  # Queued notifications, on this node's local disk. Each node needs its own directory.
  dir: /var/lib/roadstead

storage:
  s3:
    # An existing bucket. All nodes need the same bucket and rootdirectory.
    bucket: images
    region: eu-central-1
    rootdirectory: /registry
    # By default from the environment, a profile, the container or the machine.
    #- accesskey: change-me
    #- secretkey: change-me
    #- regionendpoint: https://minio.example:9000
  # Clients read blobs from the bucket, by signed URLs. Set `true` if they cannot reach it.
  redirect:
    disable: false
  delete:
    enabled: true
  cache:
    # Or redis, with the section below.
    blobdescriptor: inmemory
    # Layers on this node's local disk, served without redirects (docs/cache.md).
    #- disk:
    #-   dir: /var/cache/roadstead
    #-   maxsize: 200GB
  maintenance:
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
  draintimeout: 60s
  # Time between the stop signal and the closing of the port; /readyz answers 503 meanwhile. By default 8 s if a load balancer
  # asks /readyz, else 0. nginx does not ask, so set it behind nginx.
  #- lameduck: 5s
  debug:
    addr: localhost:5001
    prometheus:
      enabled: true

health:
  storagedriver:
    enabled: true
    interval: 10s
    threshold: 3
