# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

require_login
configure
eventually docker_knows "$registry"
refused "unknown authority" docker login --username ann --password ann-secret "$registry"
follow docker
follow_typing top
printed "v1: digest: sha256:" "Status: Image is up to date"

# The machine's root is an overlay, which podman's own cannot lie on.
printf '[storage]\ndriver = "vfs"\nrunroot = "/run/podman"\ngraphroot = "/tmp/podman"\n' >/etc/containers/storage.conf
printf '[engine]\ncgroup_manager = "cgroupfs"\nevents_logger = "none"\nlock_type = "file"\n' >/etc/containers/containers.conf
docker save app | podman load --quiet
start_upstream
alpine=$(push library/alpine:3 registry-1.docker.io)
follow_typing podman-and-skopeo
same "$(digest base/alpine:3)" "$alpine"

start_kubernetes
kubernetes=$!
eventually kubectl create serviceaccount default

follow kubernetes
follow kubernetes.2
yaml kubernetes.3 | kubectl apply --filename -
follow kubernetes.4
kubectl run other --image "$registry/team/app:v1"
secret=$(kubectl get pod other --output 'jsonpath={.spec.imagePullSecrets[0].name}')
kubectl get secret "$secret" --output 'jsonpath={.data.\.dockerconfigjson}' | base64 --decode |
    install -D /dev/stdin kubelet/config.json
DOCKER_CONFIG=kubelet digest team/app:v1
DOCKER_CONFIG=kubelet denied push team/app:v2

helm create app >/dev/null
follow_typing helm
printed "STATUS: deployed"
digest team/charts/app:0.1.0
disown "$kubernetes"
kill -KILL "$kubernetes"

export COSIGN_PASSWORD=ann-secret
# The page's advice for machines without the internet.
/usr/local/bin/cosign trusted-root create --out root.json
cosign() {
    if [ "$1" = verify ]; then set -- "$@" --trusted-root root.json; fi
    command cosign "$@"
}
follow sign-images-with-cosign
printed "The signatures were verified against the specified public key"

secret=$(roadstead token create laptop --owner ann --expires 1d)
echo "$secret" >token
follow list-inspect-retag-and-copy-with-crane
same "$(digest prod/app:v1)" "$(digest team/app:stable)"

echo notes >notes.txt
follow other-files-with-oras
cosign verify --key cosign.pub --insecure-ignore-tlog "$registry/prod/app:v1" &>/guide/out
