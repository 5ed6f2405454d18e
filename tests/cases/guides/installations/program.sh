# shellcheck shell=bash disable=SC2034 # The pages' scripts use the variables.
# The program alone, for the pages that set a registry up themselves, or that are about clients.

program=/usr/local/bin/roadstead
etc=/etc/roadstead
storage=/var/lib/registry

install_registry() {
    useradd --system roadstead
    install --directory --owner roadstead --group roadstead $storage
    mkdir --parents $etc
    echo "{version: 0.1, storage: {filesystem: {rootdirectory: $storage}}}" >/guide/installed.yml
}

start() {
    setpriv --reuid roadstead --regid roadstead --clear-groups roadstead serve >>/guide/log 2>&1 3>&- &
    server=$!
}

is_running() {
    kill -0 "$server"
}

stop() {
    [ -z "${server:-}" ] || { kill "$server" && wait "$server"; }
    server=
}

give_to_registry() {
    chown roadstead "$@"
}
