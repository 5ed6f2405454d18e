# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

# tag_new NAME TAG...: a new image for each tag, in this order.
tag_new() {
    local tag
    for tag in "${@:2}"; do push "$1:$tag"; done
}

configure top
tag_new ci/app latest v1 pr-1 test other
follow top.2
printed other pr-1
follow top.3
same "$(tags ci/app)" "latest pr-1 test v1"

configure rules
tag_new apps/web v1.0 v2.0 v3.0 latest stable
roadstead retention run --config config.yml
same "$(tags apps/web)" "latest v1.0 v2.0 v3.0"

configure rules.2
tag_new copies/app old new
roadstead retention run --config config.yml
same "$(tags copies/app)" "new old"

configure freed-space
roadstead retention run --config config.yml

# Pods need a kubelet, so this stands for a cluster with images of this registry and of another.
kubectl() {
    echo -n "$registry/ci/app@$(digest ci/app:pr-1) docker.io/library/nginx@$(digest ci/app:v1)"
}
configure images-in-use.2
follow images-in-use
printed "^1 image marked as in use"
