# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

registry=localhost:5000
start_reference() {
    REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY=$PWD/data docker-registry serve config.yml >>/guide/log 2>&1 3>&- &
    reference=$!
    eventually curl --silent --fail $registry/v2/
}

echo $'version: 0.1\nstorage: {filesystem: {rootdirectory: /var/lib/registry}}\nhttp: {addr: ":5000"}' >config.yml
start_reference
before=$(push team/app:v1)
follow switch-over
kill "$reference"
wait "$reference" || same $? 143
follow switch-over.2
eventually curl --silent --fail $registry/v2/
same "$(digest team/app:v1)" "$before"
after=$(push team/app:v2)
oras attach --artifact-type example/sbom $registry/team/app:v2 config.yml >/guide/out

docker stop registry
follow switch-back
start_reference
same "$(digest team/app:v2)" "$after"
oras discover $registry/team/app:v2 >/guide/out
printed example/sbom

cannot from-debians-docker-registry "this machine has no systemd; the cases of packages follow it"
cannot from-debians-docker-registry.2 "this machine has no systemd; the cases of packages follow it"
