# shellcheck shell=bash
# `helm uninstall` keeps the volumes, and a new installation serves their images.
: "${deadline:?}" "${registry:?}"

# The other clients' ports are random, and repeat only now and then.
ask_from_same_port() { curl --silent --show-error --max-time 60 --local-port 20000 --output /dev/null "http://$registry/v2/"; }

[ -e /cluster/installed ] || need_cluster
helm get values registry --output yaml >/tmp/values.yml
begin_pause
show helm uninstall registry
kubectl wait --for delete --timeout "${deadline}s" pods --selector app.kubernetes.io/instance=registry
! ask_from_same_port 2>/dev/null || fail "the registry answers after its removal"

install_release --values /tmp/values.yml
ask_from_same_port || fail "a client that tried before the installation does not reach the registry"
