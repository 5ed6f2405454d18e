# shellcheck shell=bash disable=SC2034 # The pages' scripts use the variables.
# The Debian package, on a machine with systemd and without a docker engine.

program=/usr/bin/roadstead
etc=/etc/roadstead
storage=/var/lib/roadstead
backups=/backup

install_registry() {
    ip link add lan type bridge
    ip address add 192.168.1.177/24 dev lan
    ip link set lan up

    install -D /dev/stdin /etc/systemd/system/roadstead.service.d/test.conf <<END
[Service]
Environment=SSL_CERT_FILE=/guide/ca.crt
StandardOutput=append:/guide/log
Restart=no
END
    rm /usr/local/bin/roadstead
    dpkg --install /guide/roadstead.deb >/guide/out 2>&1
    cp $etc/config.yml /guide/installed.yml
    eventually is_listening
}

start() {
    systemctl start roadstead
}

is_running() {
    systemctl --quiet is-active roadstead
}

stop() {
    systemctl stop roadstead
}

reload() {
    systemctl reload roadstead
}

give_to_registry() {
    chown roadstead "$@"
}

# Empties the storage, and lets the registry take another one.
start_anew() {
    stop
    rm --recursive --force "${storage:?}"/* /var/lib/roadstead-metadata/storage-id
}
