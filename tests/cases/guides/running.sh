# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

yaml top >config.yml
follow_serving top.2
image=$(push team/app:latest 127.0.0.1:5000)
(become_registry_user; follow check-a-configuration)
printed "^ok +storage: list +the directory /var/lib/registry"
cannot systemd "this machine has no systemd; the cases of packages follow it"

require_login
settings+=$'\n'$(yaml administrators)
configure rate-limits
trust_in_docker
follow_typing commands-from-another-machine
printed "${image:7:12}"
ROADSTEAD_SERVER=$registry follow administrators.2
roadstead --server "$registry" token list >/guide/out
printed "terraform.*admin"

settings=$(grep --invert-match ^storage: <<<"$settings")
REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY=/var/lib/registry configure read-only-mode
same "$(digest team/app:latest)" "$image"
refused "405|UNSUPPORTED" push team/app:v2
