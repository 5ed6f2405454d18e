# A registry with TLS and users. Needed beside this file:
#
#   certs/domain.crt   the certificate, followed by its intermediate certificates
#   certs/domain.key   its key
#   auth/htpasswd      users with bcrypt hashes, made by
#
#     docker run --rm --entrypoint htpasswd roadstead -Bbn alice secret > auth/htpasswd
#
# All three are reloaded when they change.
services:
  registry:
    image: roadstead:latest
    restart: always
    # Longer than http.draintimeout, so that running pushes can finish.
    stop_grace_period: 75s
    ports:
      - "5000:5000"
    environment:
      REGISTRY_HTTP_TLS_CERTIFICATE: /certs/domain.crt
      REGISTRY_HTTP_TLS_KEY: /certs/domain.key
      REGISTRY_AUTH: htpasswd
      REGISTRY_AUTH_HTPASSWD_PATH: /auth/htpasswd
      REGISTRY_AUTH_HTPASSWD_REALM: Registry Realm
      # Lets every user delete images:
      # REGISTRY_STORAGE_DELETE_ENABLED: "true"
    volumes:
      - ./data:/var/lib/registry
      # Directories, not files, so that replaced files are noticed.
      - ./certs:/certs:ro
      - ./auth:/auth:ro
