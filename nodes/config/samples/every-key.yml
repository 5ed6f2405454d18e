# Every key that has an effect, each with a value that is not its default.
version: "0.1"
loglevel: error
log:
  level: WARN
  formatter: logstash
  accesslog: {disabled: on}
  reportcaller: yes
  fields: &fields
    service: registry
    zone: 7
storage:
  filesystem:
    rootdirectory: /srv/registry
    maxthreads: 0x40
  delete: {enabled: yes}
  redirect: {disable: "true"}
  tag: {concurrencylimit: 8}
  maintenance:
    readonly: {enabled: y}
    uploadpurging:
      enabled: true
      age: 36h
      interval: 1h30m
      dryrun: true
auth: none
http:
  addr: "[::1]:0"
  net: tcp
  host: https://registry.example:8443/
  prefix: /images/
  secret: 0123
  previoussecret: generated
  relativeurls: true
  draintimeout: 1500ms
  headers:
    Strict-Transport-Security: ["max-age=63072000"]
    X-Zone: [a, b]
  http2: {disabled: true}
  h2c: {enabled: true}
catalog: {maxentries: 5_000}
tags: {maxtags: 200}
validation:
  disabled: true
  manifests:
    layers: all
    urls:
      allow: ['^https?://([^/]+\.)*example\.com/']
      deny: ['^https?://www\.example\.com/']
    indexes:
      platforms: List
      platformlist:
        - {architecture: amd64, os: linux}
        - architecture: arm64
          os: linux
limits:
  manifestsize: 8388608
  bodyidle: 30s
  memory: 33554432
  requests: 1000
  connections: 2000
  clients:
    {rate: 600/m, burst: 50, transfers: 32, dryrun: true, exempt: {users: [ada], networks: [10.0.0.0/8]}}
cluster:
  metadata: [meta-1:7000]
  tls: {certificate: /c.crt, key: /c.key, ca: /ca.crt}
metadata:
  id: 1
  addr: 127.0.0.1:7001
  dir: /var/lib/roadstead
  peers: {1: meta-1:7000}
