# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

# Three machines, each with its own copy of the file. Clients reach the first one by the registry's name.
addresses=(192.168.1.177 192.168.1.12 192.168.1.13)
touch /guide/htpasswd
for user in root audrey ann bob; do roadstead htpasswd -b /guide/htpasswd $user $user-secret >/guide/out 2>&1; done
cat >config.yml <<END
version: 0.1
storage: {filesystem: {rootdirectory: /var/lib/registry}, delete: {enabled: true}}
http: {tls: {certificate: /guide/domain.crt, key: /guide/domain.key}}
auth: {htpasswd: {realm: Registry, path: /guide/htpasswd}}
cluster: {machines: ['reg-0:7000', 'reg-1:7001', 'reg-2:7002'], secret: '$(openssl rand -base64 32)'}
END

# Checks the file, and copies it to each machine.
commit() {
    roadstead check --config config.yml >/guide/out 2>&1
    for n in 0 1 2; do cp config.yml /guide/config-$n.yml; done
}

# all_answer STATUS LOGIN PATH
all_answer() {
    local address
    for address in "${addresses[@]}"; do
        [ "$(curl --silent --output /dev/null --write-out '%{http_code}' --resolve "$registry:443:$address" --user "$2" \
            "https://$registry/v2/$3")" = "$1" ] || return
    done
}

commit
machines=()
for n in 0 1 2; do
    [ $n = 0 ] || ip address add "${addresses[$n]}/24" dev lan
    echo "${addresses[$n]} reg-$n" >>/etc/hosts
done
for n in 0 1 2; do
    REGISTRY_CLUSTER_SELF="reg-$n:700$n" REGISTRY_METADATA_DIR="/srv/member-$n" REGISTRY_HTTP_ADDR="reg-$n:443" \
        roadstead serve /guide/config-$n.yml >>/guide/log 2>&1 3>&- &
    machines+=($!)
done
log_in root root-secret
eventually push lab/secret:v1

# One build takes the place of twenty.
yaml rules-for-all-teams | sed 's/newest: 20/newest: 1/' >>config.yml
commit
eventually all_answer 403 bob:bob-secret lab/secret/tags/list
for tag in build-1 build-2; do push lab/secret:$tag; done

yaml onboarding | tail --lines +3 >>config.yml
commit
eventually all_answer 404 bob:bob-secret shop/app/tags/list
log_in bob bob-secret
for tag in v1 build-1 build-2; do push shop/app:$tag; done
refused "is immutable" push shop/app:v1

log_in ann ann-secret
follow the-teams-administrators
printed "^shop/ .* 50.0 GB" "shop/app:build-1 removed"
same "$(grep --count lab /guide/out)" 0
mapfile -t robots < <(grep ^roadstead_ /guide/out)
same "$(tags shop/app)" "build-2 v1"
log_in ci "${robots[0]}"
push shop/app:build-3
denied push lab/secret:v2

# The robots outlast their creator.
roadstead htpasswd -D /guide/htpasswd ann >/guide/out 2>&1
eventually all_answer 401 ann:ann-secret shop/app/tags/list
for robot in "${robots[@]}"; do all_answer 200 "robot:$robot" shop/app/tags/list; done

log_in root root-secret
same "$(tags lab/secret)" "build-1 build-2 v1"
follow who-has-what
printed "^lab/ +1 " "^shop/ +1 " "shop/app +build-2 .* bob" "^shop/app .* v1$"
log_in audrey audrey-secret
roadstead history '**' --user robot:shop/ci >/guide/out
printed "shop/app +build-3 "
denied push shop/app:v2

sed --in-place '/shop/d' config.yml
commit
for login in bob:bob-secret "${robots[@]/#/robot:}"; do eventually all_answer 403 "$login" shop/app/tags/list; done
same "$(tags shop/app)" "build-2 build-3 v1"
kill -0 "${machines[@]}"
same "$(grep --count 'audit=policy' /guide/log)" 9
