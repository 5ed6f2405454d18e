# The configuration of the CNCF registry's image, version 3, without its cache: deletion on, log level debug, metrics on port
# 5001. Name it to use it:
#
#   docker run -p 127.0.0.1:5000:5000 roadstead /etc/distribution/config.yml
version: 0.1
log:
  level: debug
  fields:
    service: registry
    environment: development
storage:
  delete:
    enabled: true
  filesystem:
    rootdirectory: /var/lib/registry
http:
  addr: :5000
  debug:
    addr: :5001
    prometheus:
      enabled: true
      path: /metrics
  headers:
    X-Content-Type-Options: [nosniff]
health:
  storagedriver:
    enabled: true
    interval: 10s
    threshold: 3
