# A gateway for the nodes of a cluster (docs/cluster.md). It finds the nodes through the metadata service. All gateways use
# the same file; put a load balancer in front of them, or let the registry's name lead to all. For a fixed list of nodes, see
# gateway.yml. Remove `#- ` to enable a suggested line.
#
#   roadstead check cluster-gateway.yml       lists all mistakes
#   roadstead gateway cluster-gateway.yml     starts the gateway
version: 0.1

cluster:
  # As in cluster-node.yml.
  metadata: [meta-1:7000, meta-2:7000, meta-3:7000]
  # Preferably set as REGISTRY_CLUSTER_SECRET instead of in this file.
  #- secret: change-me

#- # The last node list and certificate, for a restart while no member runs. The systemd unit sets it.
#- metadata:
#-   dir: /var/lib/roadstead-gateway

gateway:
  # Other ports than those of a node, which may run on the same machine.
  addr: :5080
  #- # Nodes that are used while the metadata service has no quorum.
  #- fallback: [node-1:5000, node-2:5000]
  #- # Unless a proxy in front terminates TLS.
  #- tls:
  #-   certificate: /etc/roadstead/certs/registry.example.crt
  #-   key: /etc/roadstead/certs/registry.example.key
  # Metrics and the state of the nodes.
  debug:
    addr: localhost:5081
  timeouts:
    # Time between the stop signal and the closing of the port. /readyz answers 503 meanwhile, so this must be longer than
    # the load balancer needs to notice.
    lameduck: 2s
    # Time for running requests after that; the orchestrator must wait longer before it kills the process.
    drain: 60s

# Proxies whose forwarding headers are trusted; private networks by default.
#- proxies:
#-   trusted: [10.0.0.0/8]
