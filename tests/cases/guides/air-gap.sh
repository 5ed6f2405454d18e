# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

# Each side has a storage of its own. The other side's is empty at first.
cross() {
    stop
    cp --archive "$storage" /srv/this
    start_anew
    [ ! -e /srv/other ] || cp --archive /srv/other/. "$storage"
    rm --recursive --force /srv/other
    mv /srv/this /srv/other
    restart
}
roadstead() {
    if [ "$1 ${2:-}" = "import march" ]; then cross; fi
    # The page's advice for the package.
    if [ "$1 $installation" = "import package" ]; then runuser -u roadstead -- roadstead "$@"; else command roadstead "$@"; fi
}

configure
first=$(push team/app:v1)
push team/app:latest
push other/app:v1
follow top
same "$(crane catalog "$registry") $(tags team/app) $(digest team/app:v1)" "team/app v1 $first"

cross
second=$(push team/app:v2)
follow later-exports
same "$(find april -size +50k | wc --lines)" 2
cross
roadstead import april
same "$(digest team/app:v2)" "$second"

crane pull "$registry/team/app:v2" saved.tar
follow import
same "$(tags vendor/team/app)" v2

# The export is the other side's, and the registry a new one.
oras() {
    start_anew
    restart
    command oras "$@"
}
follow copy-an-export-to-another-registry
same "$(digest team/app:v1)" "$first"
