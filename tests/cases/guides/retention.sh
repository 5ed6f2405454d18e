# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

# tag_new NAME TAG...: a new image for each tag, in this order.
tag_new() {
    local tag
    for tag in "${@:2}"; do push "$1:$tag"; done
}

configure top
# The week has passed.
sed --in-place 's/within: 7d/within: 1ms/' "$config"
restart
tag_new ci/app latest v1 pr-{1..7}
follow top.2
printed pr-1 pr-2
follow top.3
same "$(tags ci/app)" "latest pr-1 pr-3 pr-4 pr-5 pr-6 pr-7 v1"

configure rules
sed --in-place 's/within: 24h/within: 1ms/' "$config"
restart
tag_new ci/tool latest v1 test
roadstead retention run
same "$(tags ci/tool)" "latest v1"

configure rules.2
tag_new web/app v1.0 v2.0-rc1 v2.0-rc2 main
tag_new web/cache a b c
roadstead retention run
same "$(tags web/app)" "main v1.0 v2.0-rc2"
same "$(tags web/cache)" "b c"

configure build-caches
roadstead retention run

# Pods need a kubelet, so this stands for a cluster with images of this registry and of another.
kubectl() {
    echo -n "$registry/ci/app@$(digest ci/app:pr-1) docker.io/library/nginx@$(digest ci/app:v1)"
}
configure
follow images-in-use
printed "^1 image marked as in use"
