# A registry for this machine, at localhost:5000 without TLS and users, with images in a directory beside this file:
#
#   docker compose --file registry.yml up --detach
#
# To serve other machines, see tls-and-users.yml.
services:
  registry:
    image: roadstead:latest
    restart: always
    # Longer than http.draintimeout, so that running pushes can finish.
    stop_grace_period: 75s
    ports:
      - "127.0.0.1:5000:5000"
    environment:
      # Every visitor is an administrator, so the port is published on loopback only.
      REGISTRY_UI_ENABLED: "true"
    volumes:
      - ./data:/var/lib/registry
