# shellcheck shell=bash disable=SC2034 # The pages' scripts use the variables.
# The files of docs/compose.md, and its script in place of the program.

program=/guide/program/roadstead
etc=/srv/compose/config
storage=/srv/compose/data
backups=/srv/compose/backup

install_registry() {
    mkdir --parents /guide/program $etc
    mv /usr/local/bin/roadstead $program
    cp /guide/compose/top.2.yaml /guide/installed.yml
    cp /guide/installed.yml $etc/config.yml

    # The container also gets the files that a page takes for granted, and trusts this machine's authority.
    cp /guide/compose/top.yaml /srv/compose/compose.yml
    add_volume /guide:/guide
    sed --in-place '/environment:/a\      SSL_CERT_FILE: /guide/ca.crt' /srv/compose/compose.yml

    start
    eventually is_listening
    bash -eu /guide/compose/run-commands.sh </dev/null >/guide/out 2>&1
    sed --in-place 's|--network host|& --env SSL_CERT_FILE=/guide/ca.crt|' /usr/local/bin/roadstead
}

add_volume() {
    echo "      - $1" >>/srv/compose/compose.yml
}

start() {
    docker compose --file /srv/compose/compose.yml up --detach --force-recreate >/guide/out 2>&1
    docker logs --follow roadstead >>/guide/log 2>&1 3>&- &
    server=$!
}

is_running() {
    kill -0 "$server"
}

stop() {
    [ -z "${server:-}" ] || { docker stop roadstead >/dev/null && wait "$server"; }
    server=
}

reload() {
    docker kill --signal HUP roadstead
}

# The registry runs as root.
give_to_registry() {
    :
}

# Empties the storage. The next container takes any storage.
start_anew() {
    stop
    rm --recursive --force "${storage:?}"/*
}
