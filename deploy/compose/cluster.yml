# Three machines of a cluster on one host, to try it: localhost:5001, 5002 and 5003, without TLS and users. For real machines,
# see docs/cluster.md; for separate roles behind nginx, cluster-roles.yml.
#
#   (umask 077; echo "REGISTRY_CLUSTER_SECRET=$(openssl rand -base64 32)" > cluster.env)
#   docker compose up -d
#   docker compose exec reg-1 roadstead cluster status

x-machine: &machine
  image: roadstead:latest
  restart: always
  env_file: cluster.env
  environment:
    REGISTRY_CLUSTER_MACHINES: "[reg-1:7000, reg-2:7000, reg-3:7000]"
    # Every visitor is an administrator, so the ports are published on loopback only.
    REGISTRY_UI_ENABLED: "true"
  # Longer than http.lameduck and http.draintimeout together.
  stop_grace_period: 75s

services:
  reg-1:
    <<: *machine
    hostname: reg-1
    ports: ["127.0.0.1:5001:5000"]
    volumes: ["images:/var/lib/registry", "reg-1:/var/lib/roadstead"]
  reg-2:
    <<: *machine
    hostname: reg-2
    ports: ["127.0.0.1:5002:5000"]
    volumes: ["images:/var/lib/registry", "reg-2:/var/lib/roadstead"]
  reg-3:
    <<: *machine
    hostname: reg-3
    ports: ["127.0.0.1:5003:5000"]
    volumes: ["images:/var/lib/registry", "reg-3:/var/lib/roadstead"]

# The images, and the log of each machine's member.
volumes: {images: {}, reg-1: {}, reg-2: {}, reg-3: {}}
