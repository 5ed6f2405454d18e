# A registry that also mirrors others (docs/mirroring.md). docs/configuration.md has every setting. Remove `#- ` to enable a
# suggested line.
version: 0.1

storage:
  filesystem:
    rootdirectory: /var/lib/registry

http:
  # This machine only. To serve others, or in a container, first enable `auth`, and then write `:5000`.
  addr: localhost:5000

# Users and passwords (docs/authentication.md); without them, every client may push.
#- auth:
#-   htpasswd:
#-     realm: Registry
#-     path: /etc/roadstead/htpasswd
#- # Lets clients pull from the mirrors without a login.
#- access:
#-   rules:
#-     - {repositories: ['docker.io/**', 'ghcr.io/**', 'quay.io/**', 'registry.k8s.io/**'], anonymous: true, actions: [pull]}
#-     - {repositories: ['**'], users: ['*'], actions: [pull, push]}

# The web UI. Without `auth`, every visitor is an administrator: a proxy that asks for passwords must protect /ui/ too.
ui:
  enabled: true

# Each key is the first part of names here: docker.io/library/nginx.
mirrors:
  docker.io:
    # Time for which a tag is served without a request to Docker Hub.
    freshness: 5m
    # Images are removed a week after their last pull, and the least recently used ones above this size.
    ttl: 168h
    maxsize: 50GB
    #- # Images that stay.
    #- pinned: [library/postgres]
    #- # An account raises Docker Hub's limit of pulls. Preferably set the password as a variable,
    #- # REGISTRY_MIRRORS_DOCKER_IO_PASSWORD.
    #- username: example
    #- password: change-me
  ghcr.io: {}
  quay.io: {}
  registry.k8s.io: {}
  #- # A private registry, whose credentials a helper of docker provides.
  #- ecr:
  #-   remoteurl: https://123456789012.dkr.ecr.eu-central-1.amazonaws.com
  #-   exec:
  #-     command: /usr/bin/docker-credential-ecr-login
  #-     lifetime: 6h
  #-   # Clients need a login here, too.
  #-   anonymous: none
