# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

configure
first=$(push team/app:v1)
crane tag "$registry/team/app:v1" stable
second=$(push team/app:v2)
export DIGEST=$second
follow delete
same "$(tags team/app)" stable

good=$(push team/app:latest)
bad=$(push team/app:latest)
follow undo-a-mistake
printed "${bad:7:12}"
same "$(digest team/app:latest)" "$good"

crane delete "$registry/team/app@$first"
DIGEST=${first:7:12}
follow restore-more
same "$(digest team/app:v1)" "$first"
same "$(digest team/app:v2)" "$second"

configure guarantee-a-period
DIGEST=$(push team/app:leaked)
layer=$(crane manifest "$registry/team/app:leaked" | jq --raw-output '.layers[0].digest')
crane delete "$registry/team/app@$second"
follow remove-a-leaked-secret
same "$(find "$storage" -path "*/blobs/*/${layer#*:}/data")" ""
roadstead restore "team/app@$second" >/guide/out

crane delete "$registry/team/app:v2"
layer=$(crane manifest "$registry/team/app@$second" | jq --raw-output '.layers[0].digest')
follow delete.2
same "$(find "$storage" -path "*/blobs/*/${layer#*:}/data")" ""
crane validate --remote "$registry/team/app:latest"
