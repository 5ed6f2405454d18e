# shellcheck shell=bash
# What an operator does with the release `registry`.
: "${registry:?}" "${login:?}" "${deadline:?}"

name=registry-roadstead
members="$name-metadata"

# Prints a command, and runs it.
show() {
    say "$*"
    "$@" || fail "$*"
}

# Waits until the pods are those that the values describe: a change that never takes effect is a failure.
settled() {
    local object
    for object in $(kubectl get statefulsets,deployments --output name); do
        kubectl rollout status --timeout "${deadline}s" "$object" >/dev/null || fail "$object has not been rolled out"
    done
    eventually "all pods are ready, and the old ones gone" pods_are_ready
    if is_cluster; then eventually "all members and nodes serve" cluster_is_whole; fi
}

pods_are_ready() {
    kubectl get pods --selector app.kubernetes.io/instance=registry --no-headers |
        awk '{ print } $2 != "1/1" || $3 != "Running" { waits = 1 } END { exit waits }'
}

is_cluster() { [ -n "$(kubectl get statefulset "$members" --ignore-not-found --output name)" ]; }

# cluster ARGUMENT...: `roadstead cluster` in the first member's pod.
cluster() { kubectl exec "$members-1" -- roadstead cluster "$@" --config /etc/roadstead/config/config.yml; }

# status FILTER: applies jq to the status; fails if the result is false or null.
status() { cluster status --json | jq --exit-status --raw-output "$1"; }

replicas() { kubectl get "$1" --output 'jsonpath={.spec.replicas}'; }

# The voters are exactly the pods, and have caught up.
cluster_is_whole() {
    status "debug | .quorum and ([.nodes[] | select(.state == \"serving\")] | length) == $(replicas "deployment/$name-nodes")
        and [.group.members[].id] == [range(1; 1 + $(replicas "statefulset/$members"))]
        and all(.group.members[]; .answers and .unreachable == null and .role != \"learner\" and .behind < 20)"
}

# install_release ARGUMENT...
install_release() {
    local user="${login%:*}"
    # Clients have their logins first.
    crane auth login "$registry" --username "$user" --password "${login#*:}" 2>/dev/null
    begin_pause
    say "helm install $*"
    helm install registry deploy/helm --values /cluster/values.yml "$@" >>/logs/steps/helm.log
    touch /cluster/installed
    settled
    end_pause
    helm test registry --timeout "${deadline}s" >>/logs/steps/helm.log
}

# upgrade ARGUMENT...: changes values, and does not wait.
upgrade() {
    say "helm upgrade $*"
    helm upgrade registry deploy/helm --reset-then-reuse-values "$@" >>/logs/steps/helm.log
}

revision() { helm get metadata registry --output json | jq .revision; }

# The identity and specification of each object of the release.
objects() {
    kubectl get deployments,statefulsets,services,configmaps,persistentvolumeclaims,poddisruptionbudgets --output json |
        jq --sort-keys '.items[] | {kind, name: .metadata.name, uid: .metadata.uid, spec, data}'
    kubectl get secrets --selector app.kubernetes.io/name=roadstead --output json | jq --sort-keys '.items[] | {name: .metadata.name, data}'
}

# refused PATTERN COMMAND...: the command fails with a message that matches, and has changed nothing.
refused() {
    local pattern="$1" before message
    shift
    before="$(objects)"
    if message="$("$@" 2>&1)"; then fail "not refused: $*"; fi
    echo "$message" | tee /cluster/refusal
    [[ "$message" =~ $pattern ]] || fail "the refusal of '$*' does not say '$pattern'"
    diff <(echo "$before") <(objects) || fail "refused, but applied in part: $*"
}

# Runs the commands of the last refusal.
follow_refusal() {
    local commands command
    commands="$(grep --only-matching 'kubectl -n registry .*' /cluster/refusal)" || fail "the refusal has no steps"
    while read -ra command; do
        show "${command[@]}" </dev/null
    done <<<"$commands"
}

# refused_rollback PATTERN REVISION: the Job's log says how to delete Helm's record of the attempt.
refused_rollback() {
    refused "$1" helm rollback registry "$2" --timeout "${deadline}s"
    kubectl logs --selector "app=$name-check" --tail=-1 | grep pending-rollback | tail -n 1 >/cluster/refusal
    follow_refusal
}

# add_members NUMBER: more members, as Helm's notes say.
add_members() {
    local commands command
    upgrade --set "cluster.members.replicas=$1"
    commands="$(helm get notes registry | grep "cluster add")" || fail "Helm's notes do not say how to add the members"
    # It fails until the new pod runs and DNS has its name.
    while read -ra command; do
        say "${command[*]}"
        eventually "the member is added" "${command[@]}" </dev/null
    done <<<"$commands"
    settled
}

# remove_members NUMBER: fewer members, as the refusal says.
remove_members() {
    refused "cluster remove" upgrade --set "cluster.members.replicas=$1"
    follow_refusal
    upgrade --set "cluster.members.replicas=$1"
    settled
}

# Between one registry and a cluster, new pods exit until the old ones have left the storage.
expect_storage_in_use() { echo 'is in use by' >/cluster/expected-exits; }

create_cluster_secret() { kubectl create secret generic "$1" --from-literal=secret="$(openssl rand -base64 32)"; }

need_single() {
    [ -e /cluster/installed ] || install_release
    ! is_cluster || fail "this step needs a single registry, and an earlier step has made a cluster"
}

need_cluster() {
    if [ ! -e /cluster/installed ]; then
        create_cluster_secret cluster
        install_release --set cluster.enabled=true,secrets.clusterSecretRef=cluster,persistence.accessMode=ReadWriteMany
    fi
    is_cluster || fail "this step needs a cluster: name the step to-cluster before it"
}

# has_header VALUE: whether the registry sends the header that steps set to see a configuration take effect.
has_header() {
    local headers
    headers="$(curl --silent --show-error --fail --max-time 60 --user "$login" --include "http://$registry/v2/")" ||
        fail "the registry does not answer"
    [[ "${headers,,}" == *"x-revision: $1"* ]]
}
