# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

# Each side has a storage of its own.
cross() {
    stop
    mv /var/lib/registry /var/lib/this
    mv /var/lib/other /var/lib/registry
    mv /var/lib/this /var/lib/other
    restart
}
roadstead() {
    if [ "$1 ${2:-}" = "import /media/usb/march" ]; then cross; fi
    "${as_registry[@]}" roadstead "$@"
}

install --directory --owner roadstead --group roadstead /var/lib/other /media/usb
configure
first=$(push team/app:v1)
push team/app:latest
push other/app:v1
follow top
same "$(crane catalog "$registry") $(tags team/app) $(digest team/app:v1)" "team/app v1 $first"

install -D /media/usb/march/index.json march/index.json
cross
second=$(push team/app:v2)
follow later-exports
same "$(find /media/usb/april -size +50k | wc --lines)" 2
cross
roadstead import /media/usb/april --config config.yml
same "$(digest team/app:v2)" "$second"

crane pull "$registry/team/app:v2" saved.tar
follow import
same "$(tags vendor/team/app)" v2

# The export is the other side's, and the registry a new one.
oras() {
    stop
    rm --recursive /var/lib/registry/*
    restart
    command oras "$@"
}
follow copy-an-export-to-another-registry
same "$(digest team/app:v1)" "$first"
