# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

configure top
push team/app:v1
refused "tag v1 of team/app is immutable, and has another image" push team/app:v1
push team/app:v1-SNAPSHOT
push team/app:v1-SNAPSHOT
follow usage
printed "^NAMESPACE +REPOSITORIES +OWN +SHARED" "^REPOSITORY +TAGS +MANIFESTS +SIZE +UNTAGGED +RESTORABLE +IN USE" "^team/app +2 +3 " "^team/ .* 50.0 GB" \
    "^team/ci/ .* 10.0 GB" "^Untagged" "^Free space"
