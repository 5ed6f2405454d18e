#!/usr/bin/env bash
# The first process of an isolated machine for one test. It writes to an overlay on this machine's files, has its own
# network, and runs a docker engine. Everything is removed when it ends.
#
#   init.sh HOME      HOME has the directories `top` and `docker`, both empty
set -euo pipefail

home="$1"
top="$home/top"
root="$top/root"

# The overlay's upper layer must be on another file system than the lower one, and docker's layers on a third one.
mount -t tmpfs -o mode=755 machine "$top"
mkdir "$top/upper" "$top/work" "$root"
mount -t overlay machine -o "lowerdir=/,upperdir=$top/upper,workdir=$top/work" "$root"
mount -t proc proc "$root/proc"
mount --rbind /sys "$root/sys"
mount --rbind /dev "$root/dev"
for own in run tmp root; do
    mount -t tmpfs -o mode=755 machine "$root/$own"
done
chmod 1777 "$root/tmp"
mkdir -p "$root/var/lib/docker" "$root/.machine"
mount --bind "$home/docker" "$root/var/lib/docker"
# Ignore this machine's own docker settings.
rm -rf "$root/etc/docker"
mkdir "$root/etc/docker"
cd "$root"
pivot_root . .machine
umount --lazy /.machine
rmdir /.machine

hostname machine
printf '127.0.0.1 localhost\n::1 localhost\n' >/etc/hosts
ip link set lo up
# An address outside the loopback network, because docker trusts registries on 127.0.0.0/8 without TLS.
ip link add lan type bridge
ip address add 192.168.1.177/24 dev lan
ip link set lan up

# Replacements for commands in published instructions.
cd /usr/local/sbin
printf '#!/bin/sh\nexec "$@"\n' >sudo
cat >restart-docker <<'END'
#!/bin/sh
set -e
before="$(cat /run/docker.pid)"
kill "$before"
while [ "$(cat /run/docker.pid 2>/dev/null || echo "$before")" = "$before" ] || ! docker version >/dev/null 2>&1; do
    sleep 0.1
done
END
printf '#!/bin/sh\ncase "$*" in "docker restart" | "restart docker") exec restart-docker ;; esac\n' >service
cp service systemctl
# `docker compose` on machines that only have docker-compose 1: a plugin prints its metadata, and gets its own name as an argument.
mkdir -p /root/.docker/cli-plugins
cat >/root/.docker/cli-plugins/docker-compose <<'END'
#!/bin/sh
if [ "$1" = docker-cli-plugin-metadata ]; then
    echo '{"SchemaVersion":"0.1.0","Vendor":"Debian","Version":"1.29","ShortDescription":"Compose"}'
    exit
fi
shift
exec docker-compose "$@"
END
chmod +x sudo restart-docker service systemctl /root/.docker/cli-plugins/docker-compose
cd /

# The scheduler treats a control group like one process. With that weight, all containers together would get a few
# hundredths of a processor beside other tests, and a cluster's members would time out. They get the weight of ten.
group=roadstead-tests
if [ -e /sys/fs/cgroup/cpu/cpu.shares ]; then
    mkdir -p "/sys/fs/cgroup/cpu/$group"
    echo $((10 * 1024)) >"/sys/fs/cgroup/cpu/$group/cpu.shares"
elif grep --quiet --no-messages --word-regexp cpu /sys/fs/cgroup/cgroup.subtree_control; then
    mkdir -p "/sys/fs/cgroup/$group"
    echo $((10 * 100)) >"/sys/fs/cgroup/$group/cpu.weight"
fi

# The same holds for a session. The engine would start containerd in a new one, and health checks would time out.
echo 'disabled_plugins = ["cri"]' >/run/containerd.toml
containerd --config /run/containerd.toml &

# Restarts the engine on request, but not when the machine stops.
until [ -e /run/halt ]; do
    dockerd --containerd /run/containerd/containerd.sock --cgroup-parent "/$group" &
    wait "$!" || true
done

# The script that stopped the engine holds this lock. If the machine ended first, the kernel would kill that script.
flock /run/halt true
