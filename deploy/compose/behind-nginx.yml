# A registry behind nginx, which terminates TLS on port 443. Needed beside this file:
#
#   nginx/registry.conf        for example deploy/samples/nginx.conf
#   nginx/domain.crt, .key     the certificate with its intermediate certificates, and its key
#   auth/htpasswd              the users, made by
#
#     docker run --rm -it --volume "$PWD/auth:/auth" roadstead:latest htpasswd -c /auth/htpasswd alice
services:
  registry:
    image: roadstead:latest
    restart: always
    # Longer than http.draintimeout, so that running pushes can finish.
    stop_grace_period: 75s
    environment:
      REGISTRY_AUTH: htpasswd
      REGISTRY_AUTH_HTPASSWD_PATH: /auth/htpasswd
      REGISTRY_AUTH_HTPASSWD_REALM: Registry
    volumes:
      - ./data:/var/lib/registry
      - ./auth:/auth:ro
  nginx:
    image: nginx
    restart: always
    ports:
      - "443:443"
    volumes:
      - ./nginx:/etc/nginx/conf.d:ro
    depends_on:
      - registry
