# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

cannot top.2 "it needs base images and crates from the internet; setups::image builds this Dockerfile on stand-ins"
# The machine has an image of this name, and no way to Docker Hub.
docker() {
    [ "$*" = "pull alpine" ] || command docker "$@"
}

yaml top >compose.yml
follow top.3
printed "latest: digest: sha256:"
curl --silent --fail http://localhost:5000/ui/ >/guide/out
printed 'href="/ui/alpine"'
test -d data/docker

install -D /guide/domain.crt certs/domain.crt
install -D /guide/domain.key certs/domain.key
follow_typing serve-other-machines
yaml serve-other-machines.2 >compose.yml
trust_in_docker
follow_typing serve-other-machines.3
docker pull "$registry/alpine"

follow change-settings
echo "      - ./config.yml:/etc/docker/registry/config.yml:ro" >>compose.yml
echo "history: {undo: 7d}" >>config.yml
docker compose up --detach --force-recreate
eventually docker pull "$registry/alpine"
follow_typing run-commands
printed "^alpine " "listening on"
