# Rendered by deploy/kubernetes/render. docs/configuration.md has all settings.
auth:
  htpasswd:
    path: /etc/roadstead/users/htpasswd
    realm: registry
cluster:
  metadata:
  - metadata-1.metadata:7000
  - metadata-2.metadata:7000
  - metadata-3.metadata:7000
health:
  storagedriver:
    enabled: true
    interval: 10s
    threshold: 3
http:
  addr: :5000
  debug:
    addr: :5001
    prometheus:
      enabled: true
  draintimeout: 60s
log:
  formatter: json
metadata:
  dir: /var/lib/roadstead
storage:
  cache:
    blobdescriptor: inmemory
  delete:
    enabled: false
  maintenance:
    uploadpurging:
      age: 168h
      dryrun: false
      enabled: true
      interval: 24h
  s3:
    bucket: images
    region: eu-central-1
    rootdirectory: /registry
version: 0.1
