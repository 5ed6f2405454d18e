# The common settings of a registry; docs/configuration.md has all of them. Remove `#- ` to enable a suggested line.
#
#   roadstead check config.yml     lists all mistakes
#   roadstead serve config.yml     starts the registry
#
# A variable can replace each setting: storage.delete.enabled is REGISTRY_STORAGE_DELETE_ENABLED. The CNCF registry can use this
# file, too: it ignores `access`, `mirrors`, `ui`, `proxies`, `probes` and `limits`.
version: 0.1

log:
  # error, warn, info or debug.
  level: info
  # text, json or logstash.
  formatter: text
  # Added to each line.
  fields:
    service: registry
  accesslog:
    disabled: false

storage:
  # Or s3 (see s3.yml), or inmemory.
  filesystem:
    rootdirectory: /var/lib/registry
  # Allows deletion of tags, manifests and blobs.
  delete:
    enabled: true
  maintenance:
    # Removes abandoned uploads.
    uploadpurging:
      enabled: true
      age: 168h
      interval: 24h
      dryrun: false
    # Allows pulls only, for example during maintenance of the storage.
    readonly:
      enabled: false

http:
  # This machine only. To serve others, or in a container, first enable `auth`, and then write `:5000`.
  addr: localhost:5000
  # Public URL, if a proxy in front does not send it.
  #- host: https://registry.example
  # Time for running requests at shutdown.
  draintimeout: 60s
  headers:
    X-Content-Type-Options: [nosniff]
  #- tls:
  #-   certificate: /certs/fullchain.pem
  #-   key: /certs/privkey.pem
  #-   minimumtls: tls1.2
  # Health and metrics, without authentication: local only.
  debug:
    addr: localhost:5001
    prometheus:
      enabled: true
      path: /metrics

# Users and passwords; without it, every client has access. `htpasswd -nbB user password` creates a line of the file.
#- auth:
#-   htpasswd:
#-     realm: Registry
#-     path: /auth/htpasswd

# Access rules; without them, every user may pull, push and delete everywhere.
#- access:
#-   groups:
#-     builders: [ada, grace]
#-   rules:
#-     - repositories: ["public/**"]
#-       anonymous: true
#-       actions: [pull]
#-     - repositories: ["**"]
#-       groups: [builders]
#-       actions: [pull, push, catalog]

# The web UI. Without `auth`, every visitor is an administrator: a proxy that asks for passwords must protect /ui/ too.
ui:
  enabled: true

# Images of other registries, fetched when a client first pulls them: docker.io/library/nginx from Docker Hub.
#- mirrors:
#-   docker.io:
#-     username: me
#-     password: change-me
#-     maxsize: 50GB
#-   quay.io:

# Proxies whose forwarding headers are trusted. By default these and some other private networks.
proxies:
  trusted: [127.0.0.0/8, "::1", 10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16]

# Whether `/`, and all other requests, answer 503 while a health check fails: always (never 503) or health.
probes:
  root: always
  requests: always

health:
  storagedriver:
    enabled: true
    interval: 10s
    threshold: 3
  # The check fails while this file exists.
  file:
    - file: /run/registry-down
      interval: 10s

# Garbage collection while the registry serves (docs/free-space.md). Without an interval, only `roadstead
# garbage-collect` starts a collection. The CNCF registry must not write to the storage while an interval is set.
#- gc:
#-   interval: 24h
#-   grace: 24h
#-   window: 24h
#-   untagged: false
#-   requests: 200

# Removes the tags that a rule matches and no rule keeps (docs/retention.md). List them first: `roadstead retention
# preview`.
#- retention:
#-   undo: 72h
#-   rules:
#-     - repositories: ["ci/**"]
#-       tags: ["pr-*"]
#-       keep: {newest: 5, pushedwithin: 168h}

# Limits for the space of namespaces (docs/quotas.md).
#- quotas:
#-   - {prefix: ci, limit: 50GB}

# Tags that are written once (docs/quotas.md).
#- immutable:
#-   - repositories: ["apps/**"]
#-     tags: ["v*"]
#-     deletable: false

# Servers that receive events about pushes and deletions (docs/notifications.md).
#- notifications:
#-   endpoints:
#-     - name: builds
#-       url: https://builds.example/registry
#-       headers:
#-         Authorization: [Bearer change-me]
#-       timeout: 5s
#-       threshold: 5
#-       backoff: 10s
#-       ignore:
#-         actions: [pull]

# Most entries on a page.
catalog:
  maxentries: 1000
tags:
  maxtags: 1000

limits:
  # Largest manifest, in bytes.
  manifestsize: 4194304
  # Longest pause within a request's or answer's body.
  bodyidle: 2m
  # Bytes for the buffers of all transfers.
  memory: 167772160
