# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

settings=
configure
image=$(push team/app:latest localhost:5000)
follow check-a-configuration
printed "^ok +storage: list +the directory /var/lib/"
cannot systemd "the log of this registry is a file; the cases of packages follow it"

settings="http: {addr: ':443', tls: {certificate: /guide/domain.crt, key: /guide/domain.key}}"
require_login
configure administrators rate-limits
trust_in_docker
follow administrators.2

# Another machine has the program itself.
PATH=${program%/*}:$PATH follow_typing commands-from-another-machine
printed "${image:7:12}"
$program --server "$registry" token list >/guide/out
printed "terraform.*admin"

configure read-only-mode
same "$(digest team/app:latest)" "$image"
refused "405|UNSUPPORTED" push team/app:v2
