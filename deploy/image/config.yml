# The image's default: the configuration of the CNCF registry's image, version 2, without its cache. It listens on all addresses,
# without TLS and authentication, with deletion and the web UI off.
#
# To replace it, mount a file at /etc/docker/registry/config.yml or /etc/distribution/config.yml. To change single settings, use
# variables: storage.delete.enabled is REGISTRY_STORAGE_DELETE_ENABLED.
version: 0.1
log:
  fields:
    service: registry
storage:
  filesystem:
    rootdirectory: /var/lib/registry
http:
  addr: :5000
  headers:
    X-Content-Type-Options: [nosniff]
health:
  storagedriver:
    enabled: true
    interval: 10s
    threshold: 3
