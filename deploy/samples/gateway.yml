# A gateway: a proxy that retries on another registry node when one fails (docs/cluster.md). docs/configuration.md has every
# setting. Remove `#- ` to enable a suggested line.
#
#   roadstead gateway /etc/roadstead/gateway.yml
version: 0.1

log:
  level: info

gateway:
  # Address for clients.
  addr: :443
  tls:
    certificate: /etc/roadstead/certs/registry.example.crt
    key: /etc/roadstead/certs/registry.example.key
    #- # For other names, selected by the name that a client requests.
    #- more:
    #-   - certificate: /etc/roadstead/certs/mirror.example.crt
    #-     key: /etc/roadstead/certs/mirror.example.key
  # Redirects plain HTTP to HTTPS.
  redirect:
    addr: :80
  # Metrics and the state of the nodes, without authentication: local only.
  debug:
    addr: localhost:5001

  # Single nodes; with dns:// a node at each address of the name; with srv:// the nodes in its SRV records.
  upstreams:
    - node-a.internal:5000
    - node-b.internal:5000
    #- - dns://nodes.internal:5000
    #- - srv://_registry._tcp.nodes.internal

  health:
    # Expected answer without credentials, so that a node that lost its `auth` is removed. 200 for a registry that is open on
    # purpose.
    expect: 401

  #- # TLS to the nodes, with a client certificate.
  #- upstreamtls:
  #-   ca: /etc/roadstead/certs/nodes-ca.crt
  #-   certificate: /etc/roadstead/certs/gateway.crt
  #-   key: /etc/roadstead/certs/gateway.key
  #-   name: nodes.internal

  #- # For a TCP load balancer in front that sends the client's address in a PROXY header.
  #- proxyprotocol:
  #-   accept: true

  limits:
    # Bytes of each upload that are kept for retries.
    chunk: 33554432
    # Bytes for the buffers of all transfers.
    memory: 134217728

#- # The nodes of a cluster, instead of or beside `upstreams`.
#- cluster:
#-   metadata: [meta-1.internal:7000, meta-2.internal:7000, meta-3.internal:7000]
#-   # The output of `openssl rand -base64 32`, as on the nodes.
#-   secret: change-me

# Proxies whose forwarding headers are trusted; private networks by default.
proxies:
  trusted: [10.0.0.0/8]
