# shellcheck shell=bash source=tests/cases/guides/reader.sh
source /guide/reader.sh

registry=192.168.1.11:5000
machines=()
for n in 1 2 3 4; do
    ip address add 192.168.1.1$n/24 dev lan
    echo "192.168.1.1$n reg-$n" >>/etc/hosts
done
roadstead htpasswd -bc /guide/htpasswd ann ann-secret >/guide/out 2>&1
log_in ann ann-secret
REGISTRY_CLUSTER_SECRET=$(openssl rand -base64 32)
export REGISTRY_CLUSTER_SECRET
cat >/etc/roadstead/config.yml <<END
version: 0.1
storage: {filesystem: {rootdirectory: /var/lib/registry}}
auth: {htpasswd: {realm: Registry, path: /guide/htpasswd}}
cluster: {machines: ['reg-1:7001', 'reg-2:7002', 'reg-3:7003']}
END

start_machine() {
    REGISTRY_CLUSTER_SELF="reg-$1:700$1" REGISTRY_METADATA_DIR="/srv/member-$1" \
        REGISTRY_HTTP_ADDR="reg-$1:5000" roadstead serve /etc/roadstead/config.yml >>/guide/log 2>&1 3>&- &
    machines[$1]=$!
}

lose_machine() {
    kill -KILL "${machines[$1]}"
    wait "${machines[$1]}" || true
    rm --recursive "/srv/member-$1"
}

all_serve() { follow top && [ "$(grep --count --extended-regexp 'serving +(voter|leader)' /guide/out)" = 3 ]; }

for n in 1 2 3; do start_machine $n; done
eventually all_serve
image=$(push team/app:v1)

cat - <(yaml status | sed 's/^/  /') >rules.yml <<<$'groups:\n- name: own\n  rules:'
promtool check rules rules.yml >/guide/out
printed "1 rules found"

follow nodes
printed "reg-1:5000 is draining" "reg-1:5000 accepts requests again"
eventually all_serve

sed --in-place s/reg-3:7003/reg-4:7004/ /etc/roadstead/config.yml
start_machine 4
eventually curl --silent --fail http://reg-4:5000/readyz
follow members
printed "reg-4:7004 votes" "reg-3:7003 is removed"
kill "${machines[3]}"
wait "${machines[3]}"
eventually all_serve
printed "reg-4:7004.*(voter|leader)"

follow auth
printed "from htpasswd to token" "from htpasswd to none"

for n in 1 2; do lose_machine $n; done
for n in 1 2; do start_machine $n; done
for n in 1 2; do eventually curl --silent --fail http://reg-$n:5000/readyz; done
follow loss-of-the-metadata-service
eventually all_serve
same "$(digest team/app:v1)" "$image"
push team/app:v2
