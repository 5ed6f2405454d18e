# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

cannot top.3 "it needs base images and crates from the internet; setups::image builds this Dockerfile on stand-ins"
# The machine has an image of this name, and no way to Docker Hub.
docker() {
    [ "$*" = "pull alpine" ] || command docker "$@"
}

yaml top >compose.yml
mkdir config
yaml top.2 >config/config.yml
follow top.4
printed "latest: digest: sha256:"
curl --silent --fail http://localhost:5000/ui/ >/guide/out
printed 'href="/ui/alpine"'
test -d data/docker
refused "onnect" curl --silent --show-error http://192.168.1.177:5000/v2/

rm "$program"
follow_typing run-commands
printed "Pulls and pushes work"
docker compose stop
roadstead usage >/guide/out </dev/null
printed "^alpine "

# The page's changes for published ports.
sed --in-place -e 's/network_mode: host/ports: ["127.0.0.1:5000:5000"]/' -e '/environment:/a\      REGISTRY_HTTP_ADDR: ":5000"' compose.yml
docker compose up --detach
eventually docker pull localhost:5000/alpine
roadstead status >/guide/out </dev/null
printed "Pulls and pushes work"
