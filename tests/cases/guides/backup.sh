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
cp --archive "/backup/$file" "/var/lib/registry/$file"
follow verify

: >/var/lib/registry/docker/registry/v2/repositories/team/app/_layers/sha256/"${layer:7}"/link
follow repairs
crane validate --remote "$registry/team/app:v1"
cannot a-bucket "this machine has no object store"
