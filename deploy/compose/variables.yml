# A registry for this machine, whose tag, port and paths are variables. Compose reads them from the file .env beside this one;
# variables.env is a sample. To serve other machines, see tls-and-users.yml.
#
#   cp variables.env .env
#   docker compose --file variables.yml up --detach
services:
  registry:
    image: roadstead:${MY_REG_TAG}
    restart: always
    # Longer than http.draintimeout, so that running pushes can finish.
    stop_grace_period: 75s
    ports:
      - "127.0.0.1:${MY_REG_PORT}:5000"
    volumes:
      - ${MY_REG_DIR}:/var/lib/registry
      # For TLS:
      # - ${MY_REG_TLS_DIR}:/certs:ro
    environment:
      # Every visitor is an administrator, so the port is published on loopback only.
      REGISTRY_UI_ENABLED: "true"
      # For TLS:
      # REGISTRY_HTTP_TLS_CERTIFICATE: /certs/${MY_REG_TLS_CRT}
      # REGISTRY_HTTP_TLS_KEY: /certs/${MY_REG_TLS_KEY}
