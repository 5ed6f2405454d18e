# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

start_upstream
old=$(push library/nginx:1.26 registry-1.docker.io)
new=$(push library/nginx:1.27 registry-1.docker.io)

configure top
same "$(digest library/nginx:1.26)" "$old"

start_anew
$program htpasswd -bc $etc/htpasswd ann ann-secret >/guide/out 2>&1
give_to_registry $etc/htpasswd
configure several-upstreams
denied push team/app:v1
for prefix in docker.io ghcr.io registry.k8s.io partner; do same "$(digest $prefix/library/nginx:1.27)" "$new"; done

configure logins
follow logins.2
printed docker.io

moved=$(push library/nginx:1.27 registry-1.docker.io)
follow new-versions-of-a-tag
same "$(digest docker.io/library/nginx:1.27)" "$moved"

configure delay-moved-tags
configure disk-space
crane pull "$registry/docker.io/library/nginx:1.26" image.tar
follow manage-the-cache
roadstead mirror list >/guide/out
printed "nginx:1.27 .* yes"
same "$(grep nginx:1.26 /guide/out || true)" ""

configure
push docker.io/library/own:v1
configure disk-space
follow pushed-images
printed docker.io/library/own
