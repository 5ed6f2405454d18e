# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

require_login
configure
log_in ann ann-secret
image=$(push team/app:v1)
follow_typing top
printed '"repositories":\["team/app"\]' '"tags":\["v1"\]' "docker-content-digest.*$image"
