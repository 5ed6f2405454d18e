# A cluster with separate roles on one machine, to try it: three members of the metadata service, two registry nodes over one
# volume, Redis, two gateways, and nginx, which terminates TLS. cluster.yml is simpler.
#
# Needed beside this file:
#   cluster.env                the cluster's secret, readable for you only:
#                              (umask 077; echo "REGISTRY_CLUSTER_SECRET=$(openssl rand -base64 32)" > cluster.env)
#   auth/htpasswd              the users:
#                              docker run --rm -it --volume "$PWD/auth:/auth" roadstead:latest htpasswd -c /auth/htpasswd alice
#   cluster-member.yml         from deploy/samples, unchanged
#   cluster-node.yml           from deploy/samples, unchanged; for a bucket, cluster-node-s3.yml under this name
#   cluster-gateway.yml        from deploy/samples, unchanged
#   nginx/registry.conf        deploy/samples/gateways-nginx.conf
#   nginx/domain.crt, .key     the certificate with its intermediate certificates, and its key
#
#   docker compose up -d
#   docker compose exec meta-1 roadstead cluster status --config /etc/roadstead/member.yml

x-member: &member
  image: roadstead:latest
  restart: always
  command: [roadstead, metadata, /etc/roadstead/member.yml]
  env_file: cluster.env
  # A leader hands over first, which takes a moment.
  stop_grace_period: 15s
  healthcheck:
    test: [CMD, roadstead, probe, "http://localhost:7001/readyz"]
    interval: 5s
    timeout: 6s
    retries: 3

x-node: &node
  image: roadstead:latest
  restart: always
  command: [roadstead, registry, /etc/roadstead/node.yml]
  env_file: cluster.env
  environment:
    REGISTRY_AUTH_HTPASSWD_PATH: /auth/htpasswd
    REGISTRY_STORAGE_CACHE_BLOBDESCRIPTOR: redis
    REGISTRY_REDIS_ADDRS: "[redis:6379]"
  # Longer than http.lameduck and http.draintimeout together.
  stop_grace_period: 75s
  healthcheck:
    test: [CMD, roadstead, probe, "http://localhost:5000/readyz"]
    interval: 5s
    timeout: 6s
    retries: 3
  # Only the order of the start: a node must not wait for healthy members, since it serves pulls without them.
  depends_on: [meta-1, meta-2, meta-3, redis]

x-gateway: &gateway
  image: roadstead:latest
  restart: always
  command: [roadstead, gateway, /etc/roadstead/gateway.yml]
  env_file: cluster.env
  # For a start while no member runs.
  environment:
    REGISTRY_GATEWAY_FALLBACK: "[node-1:5000, node-2:5000]"
    REGISTRY_METADATA_DIR: /var/lib/roadstead
  # Longer than gateway.timeouts.lameduck and drain together.
  stop_grace_period: 75s
  healthcheck:
    # Healthy while one node is healthy.
    test: [CMD, roadstead, probe, "http://localhost:5080/readyz"]
    interval: 5s
    timeout: 6s
    retries: 3
  volumes:
    - ./cluster-gateway.yml:/etc/roadstead/gateway.yml:ro
    - gateways:/var/lib/roadstead
  depends_on: [meta-1, meta-2, meta-3]

services:
  meta-1:
    <<: *member
    environment: {REGISTRY_METADATA_ID: 1}
    volumes:
      - ./cluster-member.yml:/etc/roadstead/member.yml:ro
      - meta-1:/var/lib/roadstead
  meta-2:
    <<: *member
    environment: {REGISTRY_METADATA_ID: 2}
    volumes:
      - ./cluster-member.yml:/etc/roadstead/member.yml:ro
      - meta-2:/var/lib/roadstead
  meta-3:
    <<: *member
    environment: {REGISTRY_METADATA_ID: 3}
    volumes:
      - ./cluster-member.yml:/etc/roadstead/member.yml:ro
      - meta-3:/var/lib/roadstead

  node-1:
    <<: *node
    # Its name in `roadstead cluster status`.
    hostname: node-1
    volumes:
      - ./cluster-node.yml:/etc/roadstead/node.yml:ro
      - ./auth:/auth:ro
      - images:/var/lib/registry
      - node-1:/var/lib/roadstead
  node-2:
    <<: *node
    hostname: node-2
    volumes:
      - ./cluster-node.yml:/etc/roadstead/node.yml:ro
      - ./auth:/auth:ro
      - images:/var/lib/registry
      - node-2:/var/lib/roadstead

  redis:
    image: redis:7
    restart: always
    # A cache: no persistence, and old entries are evicted.
    command: [redis-server, --save, "", --appendonly, "no", --maxmemory, 256mb, --maxmemory-policy, allkeys-lru]

  gateway-1:
    <<: *gateway
  gateway-2:
    <<: *gateway

  nginx:
    image: nginx
    restart: always
    ports:
      - "443:443"
    volumes:
      - ./nginx:/etc/nginx/conf.d:ro
    # nginx resolves their names when it starts.
    depends_on: [gateway-1, gateway-2]

volumes:
  # The images. Several machines need a bucket or a shared directory instead.
  images:
  meta-1:
  meta-2:
  meta-3:
  node-1:
  node-2:
  gateways:
