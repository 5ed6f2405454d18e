# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

require_login
configure schedule
log_in ann ann-secret
image=$(push team/app:v1)
layer=$(crane manifest "$registry/team/app:v1" | jq --raw-output '.layers[0].digest')
token=$(roadstead token create ci --repositories 'team/**' --actions pull --expires 1d --config config.yml)
follow backup

stop
rm --recursive /var/lib/registry/*
follow restore
become_registry_user
restart
log_in ci "$token"
same "$(digest team/app:v1)" "$image"
follow verify

file=docker/registry/v2/blobs/sha256/${layer:7:2}/${layer:7}/data
dd if=/dev/zero "of=/var/lib/registry/$file" bs=1000 count=1 conv=notrunc status=none
refused "is damaged: its bytes do not match its digest" source /guide/blocks/verify.sh
printed "affects: team/app:v1" "problems found: 1"
cp --archive "/backup/registry/$file" "/var/lib/registry/$file"
follow verify

: >/var/lib/registry/docker/registry/v2/repositories/team/app/_layers/sha256/"${layer:7}"/link
follow repairs
crane validate --remote "$registry/team/app:v1"

# The same registry moves into a bucket as the page restores one. Its backup is then served from a directory.
stop
mkdir /srv/store
export AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret
weed server -dir=/srv/store -ip=127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB=16 -volume.max=20 -s3 \
    >/guide/store.log 2>&1 3>&- &
rclone config create store s3 provider=SeaweedFS env_auth=true endpoint=http://127.0.0.1:8333 >/guide/out 2>&1
eventually rclone copy /guide/content store:my-bucket/elsewhere
rclone copy /backup/registry store:my-bucket/root
rm --recursive /backup /var/lib/registry/*
bucket="s3: {bucket: my-bucket, rootdirectory: /root, region: us-east-1, regionendpoint: 'http://127.0.0.1:8333'}"
settings="${settings/filesystem: \{rootdirectory: \/var\/lib\/registry\}/$bucket}" configure
same "$(digest team/app:v1)" "$image"
log_in ann ann-secret
later=$(push team/app:v2)
follow a-bucket

stop
echo "$settings" >config.yml
follow restore
restart
log_in ci "$token"
same "$(digest team/app:v2)" "$later"
for tag in v1 v2; do crane validate --remote "$registry/team/app:$tag"; done
