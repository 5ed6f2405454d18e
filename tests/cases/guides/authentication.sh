# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

require_login
configure
follow_typing top
denied push team/app:v1
log_in ann ann-secret
for name in team/app private/ann/app docs/manual public/app; do push "$name:v1"; done

configure access-rules
push private/ann/app:v2
denied digest team/app:v1
log_in bob ann-secret
push team/app:v2
digest docs/manual:v1
denied push docs/manual:v2

configure anonymous-pulls
crane auth logout "$registry"
digest public/app:v1
denied push public/app:v2

configure
token=$(roadstead token create laptop --owner bob --expires 1d)
log_in bob "$token"
digest team/app:v1
follow when-someone-leaves
denied digest team/app:v1
grep --quiet '^# removed user' $etc/htpasswd

settings=${settings%%$'\nauth:'*}
cp ca.crt $etc/auth.pem
configure token-server
curl --silent --include "https://$registry/v2/" >/guide/out
printed "Bearer realm=\"https://auth.example.com/token\",service=\"$registry\""
