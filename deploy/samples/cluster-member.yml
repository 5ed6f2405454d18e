# A member of a cluster's metadata service (docs/cluster.md). Three members on three machines coordinate the registry nodes;
# they store no images. Remove `#- ` to enable a suggested line.
#
#   roadstead check cluster-member.yml        lists all mistakes
#   roadstead metadata cluster-member.yml     starts the member
#
# All three use this file, the second and third with REGISTRY_METADATA_ID=2 and 3 in their environment.
version: 0.1

log:
  level: info
  # text, json or logstash.
  formatter: text

cluster:
  # Authenticates the processes of this cluster: the same for all of them, and for nothing else. Create it with
  # `openssl rand -base64 32`, and preferably set it as REGISTRY_CLUSTER_SECRET instead of in this file.
  #- secret: change-me
  # Addresses of the members, for `roadstead cluster --config` with this file.
  metadata: [meta-1:7000, meta-2:7000, meta-3:7000]

metadata:
  # This member's id in `peers`. It belongs to the directory below.
  id: 1
  # The 1, 3 or 5 members, at addresses that all members and nodes can reach; the same for all.
  # After you add or remove one, run `roadstead cluster apply`.
  peers:
    1: meta-1:7000
    2: meta-2:7000
    3: meta-3:7000
  # The member's log: some hundred megabytes on a local disk that syncs quickly.
  dir: /var/lib/roadstead
  # /metrics, /livez and /readyz, without authentication: local only.
  debug:
    addr: localhost:7001
