# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

# A collection spares what is new, so the content is made older.
age() {
    stop
    find "$storage/docker" -exec touch --date '2 days ago' {} +
}
layers() {
    find "$storage/docker/registry/v2/blobs" -name data -size +50k | wc --lines
}

configure
crane delete "$registry/team/app@$(push team/app:deleted)"
push ci/app:latest
push ci/app:latest
age
restart
same "$(layers)" 3
follow top
printed Untagged Garbage
same "$(layers)" 2
follow free-more
printed "1 image forgotten"
same "$(layers)" 1

crane delete "$registry/ci/app@$(digest ci/app:latest)"
age
restart
follow garbage-collection
printed "3 blobs and 0 manifests eligible for deletion" "^freed "
same "$(layers)" 0
