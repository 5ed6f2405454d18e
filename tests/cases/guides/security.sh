# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

require_login
configure
follow top
same "$(tail --lines 1 /guide/out | cut --delimiter ';' --fields 2)" " login by htpasswd, TLS on, deletion on"

log_in ann ann-secret
poisoned=$(push team/app:v1)
DIGEST=$(crane manifest "$registry/team/app:v1" | jq --raw-output '.layers[0].digest')
export DIGEST
follow find-an-image
printed "^REPOSITORY +IMAGE +FOUND AS +LAST PULL +PLATFORMS +TAGS" "^team/app +${poisoned:7:12} +layer .* v1$"

yaml block-an-image | sed --regexp-extended "s/sha256:[0-9a-f]{64}/$poisoned/" | add_settings
reload
eventually grep --quiet "blocked digests reloaded" /guide/log
refused "DENIED.*Steals credentials" crane manifest "$registry/team/app:v1"
eventually grep --quiet audit=blocked /guide/log
