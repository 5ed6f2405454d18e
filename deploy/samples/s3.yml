# A registry with images in a bucket. docs/storage.md has supported stores, permissions and costs. Remove `#- ` to enable a suggested
# line.
#
#   roadstead check s3.yml     lists all mistakes
#   roadstead serve s3.yml     checks the bucket, and starts the registry
#
# The CNCF registry can use this file, too: it ignores `metadata` and `ui`.
version: 0.1

storage:
  s3:
    # An existing bucket.
    bucket: images
    region: eu-central-1
    # Prefix of all keys. Two registries in one bucket need different ones.
    rootdirectory: /registry
    # By default from the environment (AWS_ACCESS_KEY_ID ...), a profile, the container or the machine.
    #- accesskey: change-me
    #- secretkey: change-me
    # A store other than Amazon's. If it wants the bucket in the host's name, set forcepathstyle: false.
    #- regionendpoint: https://minio.example:9000
    #- forcepathstyle: true
    # Encryption by the store, with a KMS key.
    #- encrypt: true
    #- keyid: alias/registry
    # Size of an upload's parts, in bytes. An upload holds three in memory; smaller layers are uploaded in one request.
    chunksize: 10485760
    # The store's URL for clients, if it differs.
    #- redirectendpoint: https://downloads.example
    # Larger objects are copied in parts: their size, and how many at a time.
    multipartcopythresholdsize: 33554432
    multipartcopychunksize: 33554432
    multipartcopymaxconcurrency: 100
  # Clients read blobs from the bucket, by signed URLs. Set `true` if they cannot reach it.
  redirect:
    disable: false
  delete:
    enabled: true
  maintenance:
    # Removes abandoned uploads, and their data in the bucket.
    uploadpurging:
      enabled: true
      age: 168h
      interval: 24h
      dryrun: false

# Log of open uploads, on the local disk. A container needs a volume here.
metadata:
  dir: /var/lib/registry/roadstead

http:
  # This machine only. To serve others, or in a container, first enable `auth`, and then write `:5000`.
  addr: localhost:5000
  draintimeout: 60s

# Users and passwords (docs/authentication.md); without them, every client may push.
#- auth:
#-   htpasswd:
#-     realm: Registry
#-     path: /etc/roadstead/htpasswd

# The web UI. Without `auth`, every visitor is an administrator: a proxy that asks for passwords must protect /ui/ too.
ui:
  enabled: true

health:
  storagedriver:
    enabled: true
    interval: 10s
    threshold: 3
