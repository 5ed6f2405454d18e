# Rendered by deploy/kubernetes/render. docs/configuration.md has all settings.
cluster:
  metadata:
  - metadata-1.metadata:7000
  - metadata-2.metadata:7000
  - metadata-3.metadata:7000
gateway:
  addr: :8443
  debug:
    addr: :5001
  fallback:
  - dns://nodes:5000
  health:
    expect: 401
  redirect:
    addr: :8080
    port: 443
  timeouts:
    drain: 60s
  tls:
    certificate: /etc/roadstead/tls/tls.crt
    key: /etc/roadstead/tls/tls.key
log:
  formatter: json
metadata:
  dir: /var/lib/roadstead
version: 0.1
