# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

require_login
configure schedule
log_in ann ann-secret
image=$(push team/app:v1)
layer=$(crane manifest "$registry/team/app:v1" | jq --raw-output '.layers[0].digest')
token=$(roadstead token create ci --repositories 'team/**' --actions pull --expires 1d)
follow top
follow top
printed "^ *2 .* 1 "
mkdir --parents /etc/cron.d
follow every-night
{ read -r path && read -r _ _ _ _ _ _ job; } </etc/cron.d/roadstead-backup
(cd && env --ignore-environment "$path" HOME=/root sh -c "$job" </dev/null >/guide/out 2>&1)
printed "^backup 3 .* is verified" "keeps 3 backups"

stop
rm --recursive "${storage:?}"/*
follow restore
restart
log_in ci "$token"
same "$(digest team/app:v1)" "$image"
follow verify

file=docker/registry/v2/blobs/sha256/${layer:7:2}/${layer:7}/data
dd if=/dev/zero "of=$storage/$file" bs=1000 count=1 conv=notrunc status=none
refused "is damaged: its bytes do not match its digest" source /guide/blocks/verify.sh
printed "affects: team/app:v1" "problems found: 1"
cp --archive "$backups/registry/$file" "$storage/$file"
follow verify

: >"$storage/docker/registry/v2/repositories/team/app/_layers/sha256/${layer:7}/link"
follow repairs
crane validate --remote "$registry/team/app:v1"

# The same registry moves into a bucket by a restore. Its backup in a bucket then returns to the directory.
stop
mkdir /srv/store
AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret weed server -dir=/srv/store -ip=127.0.0.1 -master.telemetry=false \
    -master.volumeSizeLimitMB=16 -volume.max=20 -s3 >/guide/store.log 2>&1 3>&- &
eventually curl --silent --fail --request PUT --aws-sigv4 aws:amz:us-east-1:s3 --user key:secret http://127.0.0.1:8333/my-bucket
cp "$config" directory.yml
add_settings <<END
storage:
  filesystem:
  s3: {bucket: my-bucket, rootdirectory: /root, region: us-east-1, regionendpoint: 'http://127.0.0.1:8333',
    accesskey: key, secretkey: secret}
END
follow restore
rm --recursive "${backups:?}/registry"
restart
same "$(digest team/app:v1)" "$image"
log_in ann ann-secret
later=$(push team/app:v2)
yaml to-a-bucket | sed "s|my-backups|my-bucket|; s|https://s3.example.com|http://127.0.0.1:8333|; s/ACCESS_KEY/key/; s/SECRET_KEY/secret/" >offsite.yml
follow to-a-bucket.2

stop
cp directory.yml "$config"
rm --recursive --force "${storage:?}"/*
roadstead backup --restore offsite.yml >/guide/out 2>&1
restart
log_in ci "$token"
same "$(digest team/app:v2)" "$later"
for tag in v1 v2; do crane validate --remote "$registry/team/app:$tag"; done
