# shellcheck shell=bash
# The functions of the pages' scripts, and their surroundings: a directory, host names, and a certificate for these.
# The scripts run as root on an isolated machine. Their argument names a script in `installations`.
set -Eeuo pipefail
exec 3>&2
installation=$1
# shellcheck source=tests/cases/guides/installations/compose.sh
source "/guide/installations/$installation.sh"
config=$etc/config.yml
trap 'echo "failed in line $LINENO of ${BASH_SOURCE[0]}: $BASH_COMMAND" >&3' ERR
trap '[ $? = 0 ] || { cat /guide/out; grep --invert-match "level=info\|HTTP/" /guide/log | tail --lines 20; } >&3 2>&3' EXIT

registry=registry.example.com
# The address of the other registries, and that of the other services.
upstream=127.0.0.2
service=127.0.0.3
# The settings that a page takes for granted, beside those of the installation.
settings="http: {addr: '192.168.1.177:443', tls: {certificate: /guide/domain.crt, key: /guide/domain.key}}"

# follow BLOCK: runs its commands in this shell. All must succeed.
follow() {
    echo "$1" >>/guide/seen
    # shellcheck source=/dev/null
    source "/guide/blocks/$1.sh" </dev/null >/guide/out 2>&1
}

# follow_with_package BLOCK: for a block that its page gives only for the package.
follow_with_package() {
    if [ "$installation" = package ]; then follow "$1"; else cannot "$1" "it is for the package"; fi
}

# follow_typing BLOCK: runs them in a terminal, where ann answers the questions for her name and password.
follow_typing() {
    echo "$1" >>/guide/seen
    python3 /guide/typist.py bash -euo pipefail "/guide/blocks/$1.sh" </dev/null >/guide/out
}

# yaml BLOCK: prints it.
yaml() {
    echo "$1" >>/guide/seen
    cat "/guide/blocks/$1.yaml"
}

# conf BLOCK: prints it.
conf() {
    echo "$1" >>/guide/seen
    cat "/guide/blocks/$1.conf"
}

# cannot BLOCK REASON: lists a block that cannot run here.
cannot() {
    compgen -G "/guide/blocks/$1.[sy]*" >/dev/null
    echo "$1" >>/guide/seen
    echo "not followed: $1, because ${2:?a reason}"
}

# printed PATTERN...: the last block has printed a line for each.
printed() {
    local pattern
    for pattern; do
        grep --quiet --text --extended-regexp -- "$pattern" /guide/out || fail "nothing was printed that matches: $pattern"
    done
}

# refused PATTERN COMMAND...
refused() {
    if "${@:2}" >/guide/out 2>&1; then fail "has succeeded: ${*:2}"; fi
    printed "$1"
}

# denied COMMAND...: the registry refuses its login, or its rights.
denied() {
    refused "401 Unauthorized|403 Forbidden|UNAUTHORIZED|DENIED" "$@"
}

# same ACTUAL EXPECTED
same() {
    [ "$1" = "$2" ] || fail "expected '$2', found '$1'"
}

# eventually COMMAND...
eventually() {
    local deadline=$((SECONDS + 180))
    until "$@" >/guide/tried 2>&1; do
        [ $SECONDS -lt $deadline ] || fail "waited in vain for $*: $(cat /guide/tried)"
        sleep 0.2
    done
}

fail() {
    echo "line ${BASH_LINENO[-2]} of $0: $1" >&3
    exit 1
}

# configure [BLOCK...]: restarts the registry with the installation's file, the settings, and these blocks.
configure() {
    local block
    stop
    cp /guide/installed.yml "$config"
    add_settings <<<"$settings"
    for block; do yaml "$block" | add_settings; done
    restart
}

# Adds the settings on standard input to the file. A key without a value is removed.
add_settings() {
    /usr/bin/python3 /guide/merge.py "$config"
}

restart() {
    stop
    roadstead check </dev/null >/guide/out 2>&1
    : >/guide/log
    start
    eventually is_listening
}

is_listening() {
    is_running || fail "the registry has ended"
    grep --quiet "listening on" /guide/log
}

# Adds the login of ann to the settings.
require_login() {
    $program htpasswd -bc $etc/htpasswd ann ann-secret >/guide/out 2>&1
    give_to_registry $etc/htpasswd
    settings+=$'\nauth: {htpasswd: {realm: Registry, path: /etc/roadstead/htpasswd}}'
}

# log_in USER PASSWORD [HOST]
log_in() {
    crane auth login "${3:-$registry}" --username "$1" --password "$2" >/guide/out 2>&1
}

# push NAME:TAG [HOST]: pushes a new image, and prints its digest.
push() {
    head --bytes 100000 /dev/urandom >/guide/content
    tar --create --file /guide/layer.tar --directory /guide content
    crane append --oci-empty-base --new_layer /guide/layer.tar --new_tag "${2:-$registry}/$1" 2>/guide/push |
        cut --delimiter @ --fields 2 || { cat /guide/push >&2 && false; }
}

# digest NAME:TAG
digest() {
    crane digest "$registry/$1"
}

# tags NAME: on one line.
tags() {
    crane ls "$registry/$1" | xargs
}

# Lets the registry's docker clients trust its certificate. The engine reads /etc/hosts again after five seconds.
trust_in_docker() {
    # Without an engine, `docker login` asks the registry itself.
    [ "$installation" != package ] || return 0
    install -D ca.crt "/etc/docker/certs.d/$registry/ca.crt"
    eventually docker_knows "$registry"
}

docker_knows() {
    grep --quiet "connection refused" <<<"$(docker pull "$1:1/none" 2>&1 || true)"
}

# Starts a registry in place of Docker Hub and the others. Everyone may pull, and the user NAME may push.
start_upstream() {
    $program htpasswd -bc /guide/upstream-users NAME ACCESS_TOKEN >/guide/out 2>&1
    cat >/guide/upstream.yml <<END
version: 0.1
storage: inmemory
http: {addr: '$upstream:443', tls: {certificate: /guide/domain.crt, key: /guide/domain.key}}
auth: {htpasswd: {realm: Upstream, path: /guide/upstream-users}}
access:
  rules:
    - {repositories: ['**'], users: [NAME], actions: ['*']}
    - {repositories: ['**'], anonymous: true, actions: [pull]}
END
    $program serve /guide/upstream.yml >/guide/upstream.log 2>&1 3>&- &
    eventually grep --quiet "listening on" /guide/upstream.log
    log_in NAME ACCESS_TOKEN registry-1.docker.io
}

# Starts the other services: they serve the files in /guide/www, and record each request in /guide/requests.
start_service() {
    mkdir --parents /guide/www
    python3 /guide/service.py "$service" >/guide/requests 2>/guide/service.log 3>&- &
    eventually curl --silent https://builds.example.com/
}

# Starts an API server, whose process id is then $!. It stores the objects; no pod runs.
start_kubernetes() {
    openssl ecparam -name prime256v1 -genkey -noout -out /guide/kubernetes.key
    echo "administrator,admin,1,system:masters" >/guide/kubernetes-tokens
    etcd --data-dir /tmp/etcd --unsafe-no-fsync >/guide/etcd.log 2>&1 3>&- &
    kube-apiserver --etcd-servers http://localhost:2379 --advertise-address 192.168.1.177 \
        --tls-cert-file /guide/domain.crt --tls-private-key-file /guide/domain.key --token-auth-file /guide/kubernetes-tokens \
        --service-account-{key,signing-key}-file=/guide/kubernetes.key --service-account-issuer https://kubernetes \
        >/guide/kubernetes.log 2>&1 3>&- &
    kubectl config set-cluster guide --server "https://$registry:6443"
    kubectl config set-credentials guide --token administrator
    kubectl config set-context guide --cluster guide --user guide
    kubectl config use-context guide
    eventually curl --silent --fail --oauth2-bearer administrator "https://$registry:6443/readyz"
}

set_up() {
    local -A hosts=(
        [192.168.1.177]="$registry"
        [$upstream]="registry-1.docker.io ghcr.io registry.k8s.io registry.partner.example us.$registry"
        [$service]="builds.example.com token.actions.githubusercontent.com kubernetes.default.svc"
    )
    local address names key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90)
    for address in "${!hosts[@]}"; do echo "$address ${hosts[$address]}" >>/etc/hosts; done
    names="${hosts[*]}"
    touch /guide/out /guide/log
    mkdir --parents /srv/guide
    cd /srv/guide
    echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start
    openssl req -x509 "${key[@]}" -subj /CN=authority -keyout /guide/ca.key -out ca.crt 2>/guide/out
    openssl req -x509 "${key[@]}" -subj "/CN=$registry" -keyout /guide/domain.key -out /guide/domain.crt -CA ca.crt \
        -CAkey /guide/ca.key -addext basicConstraints=CA:FALSE -addext "subjectAltName=DNS:${names// /,DNS:}" 2>/guide/out
    cp ca.crt /guide/ca.crt
    export NO_COLOR=1 SSL_CERT_FILE="$PWD/ca.crt" CURL_CA_BUNDLE="$PWD/ca.crt"

    install_registry
    give_to_registry /guide/domain.key
}

set_up
