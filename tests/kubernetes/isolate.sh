#!/usr/bin/env bash
# The first process of the namespaces. It leaves the kubelets nothing of this machine to change, then becomes main.sh.
set -euo pipefail
: "${top:?}" "${repository:?}" "${tools:?}" "${program:?}" "${previous:?}" "${logs:?}" "${helm:?}"

# shellcheck source=tests/kubernetes/cgroups.sh
source "$(dirname "$0")/cgroups.sh"

if [ -z "${has_groups:-}" ]; then
    mapfile -t groups < <(group_directories "$(basename "$top")")
    join_groups "${groups[@]}"
    # The scheduler treats a group like one process. The weight of four keeps the members' heartbeats going beside a build.
    for group in "${groups[@]}"; do
        [ ! -e "$group/cpu.shares" ] || echo $((4 * 1024)) >"$group/cpu.shares"
        [ ! -e "$group/cpu.weight" ] || echo $((4 * 100)) >"$group/cpu.weight"
    done
    has_groups=1 exec unshare --cgroup "$0" "$@"
fi

root="$top/root"
mount -t tmpfs -o mode=755 run "$top"
mkdir "$top/upper" "$top/work" "$root"
mount -t overlay run -o "lowerdir=/,upperdir=$top/upper,workdir=$top/work" "$root"
mount --rbind /dev "$root/dev"
for own in run tmp root cluster dev/shm; do
    mkdir -p "$root/$own"
    mount -t tmpfs -o mode=755 run "$root/$own"
done
mount -t sysfs -o ro sysfs "$root/sys"
mount_groups "$root"

# Only the network's settings belong to a namespace. A kubelet writes six others, and gets private files for them.
mount -t proc proc "$root/proc"
mount --bind "$root/proc/sys/net" "$root/proc/sys/net"
mount --rbind "$root/proc/sys" "$root/proc/sys"
mount -o remount,bind,ro "$root/proc/sys"
for setting in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes}; do
    cat "/proc/sys/$setting" >"$top/${setting##*/}"
    mount --bind "$top/${setting##*/}" "$root/proc/sys/$setting"
done

mkdir -p "$root"/{repository,tools,programs,logs,.machine}
touch "$root"/programs/{current,previous}
mount --bind -o ro "$repository" "$root/repository"
mount --bind -o ro "$tools" "$root/tools"
mount --bind -o ro "$program" "$root/programs/current"
mount --bind -o ro "$previous" "$root/programs/previous"
mount --bind "$logs" "$root/logs"
cd "$root"
pivot_root . .machine
umount --lazy /.machine

# The pods get a group beside this one, and so half of the processors' time when it is scarce.
mapfile -t groups < <(group_directories system)
join_groups "${groups[@]}"

# One bridge for machines and pods. No device leads out.
rm -f /etc/hosts /etc/resolv.conf
echo '127.0.0.1 localhost' >/etc/hosts
echo 'nameserver 10.244.0.1' >/etc/resolv.conf
ip link set lo up
ip link add pods address 02:00:00:00:00:01 type bridge
ip address add 10.244.0.1/16 dev pods
ip link set pods up
ip route add 10.96.0.0/16 dev pods

# Refuses an address that no Service has; kube-proxy has translated the others before this rule. An attempt without an answer would
# stay in conntrack for two minutes, and a later connection from the same port would bypass a Service that exists by then.
iptables --append OUTPUT --destination 10.96.0.0/16 --jump REJECT

cd /repository
exec env --ignore-environment PATH="/tools/$helm/bin:/tools/conda/bin:/tools/conda-long/bin:$PATH" TERM="$TERM" HOME=/root \
    bucket="${bucket:-}" tests/kubernetes/main.sh "$@"
