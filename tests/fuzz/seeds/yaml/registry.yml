# REGISTRY_HTTP_HEADERS_X-Frame-Options=[DENY]
# REGISTRY_RETENTION_RULES_0_KEEP_NEWEST=3
version: 0.1
log: {level: "info", fields: {service: registry}}
storage:
  s3: {bucket: images, region: eu-west-1, chunksize: 10485760}
  delete: &on {enabled: true}
  maintenance:
    uploadpurging: {<<: *on, age: 168h, interval: 24h, dryrun: false}
http:
  addr: ':5000'
  secret: >-
    folded
    text
retention:
  rules:
    - repositories: ['team/**']
      tags: ['v*']
      keep: {newest: 10}
