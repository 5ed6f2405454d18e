# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

us=us.$registry
$program htpasswd -bc us-users eu SECRET >/guide/out 2>&1
cat >us.yml <<END
version: 0.1
storage: {filesystem: {rootdirectory: /srv/us}, delete: {enabled: true}}
http: {addr: '$upstream:443', tls: {certificate: /guide/domain.crt, key: /guide/domain.key}}
auth: {htpasswd: {realm: US, path: us-users}}
replication: {site: us}
END
$program serve us.yml >/guide/us.log 2>&1 3>&- &
eventually grep --quiet "listening on" /guide/us.log
log_in eu SECRET $us
copied=$(push team/app:1.2 $us)
push team/app:old $us

status_has() { grep "$1" <<<"$(roadstead replication status 2>&1 || true)"; }
has_tags() { [ "$(tags team/app)" = "$1" ]; }
is_at() { [ "$(digest "team/app:$1")" = "$2" ]; }

settings+="
immutable: [{repositories: ['**'], tags: [v1]}]"
configure top
eventually has_tags "1.2 old"
eventually status_has current
follow top.2
printed '\bus\b'
follow copies.2
crane delete "$registry/team/app@$copied"
same "$(tags team/app)" old
follow copies
same "$(tags team/app)" "1.2 old"
follow status

# The peer does not pull, so it knows nothing of the pushes here.
ours=$(push team/app:latest)
push team/app:v1
release=$(push team/app:v1 $us)
theirs=$(push team/app:latest $us)
eventually is_at latest "$theirs"
eventually status_has "replication restore"
eventually status_has "replication accept"
follow conflicts
eventually is_at latest "$ours"
eventually is_at v1 "$release"

crane delete $us/team/app:old
push team/app:new $us
eventually has_tags "1.2 latest new old v1"
yaml top | sed '/team\/\*\*/s/}$/, deletions: follow}/' | add_settings
restart
eventually status_has "replication confirm"
same "$(tags team/app)" "1.2 latest new old v1"
follow deletions
eventually has_tags "1.2 latest new v1"
