# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

# A collection spares what is new, so the content is made older.
age() {
    stop
    find /var/lib/registry/docker -exec touch --date '2 days ago' {} +
}
layers() {
    find /var/lib/registry/docker/registry/v2/blobs -name data -size +50k | wc --lines
}

configure
crane delete "$registry/team/app@$(push team/app:deleted)"
push team/app:latest
push team/app:latest
age
restart
same "$(layers)" 3
follow top
printed Untagged Garbage
same "$(layers)" 2
follow free-more.2
same "$(layers)" 1

configure keep-it-free
push ci/app:1
for number in {2..21}; do
    crane mutate --label "build=$number" --tag "$registry/ci/app:$number" "$registry/ci/app:1"
done &>/guide/out
follow free-more.3
same "$(tags ci/app)" "$(seq 2 21 | sort | xargs)"
follow free-more
printed "1 image forgotten"
follow keep-it-free.2

configure garbage-collection.2
crane delete "$registry/team/app@$(digest team/app:latest)"
roadstead history forget team/app
age
restart
follow garbage-collection
printed "3 blobs and 0 manifests eligible for deletion" "^freed "
