#!/bin/sh
# Boots the root directory $1 with systemd, under the cgroup $2, and prints the PID of its init process.
set -eu

name=$(basename "$1")
# Each systemd instance needs its own cgroup tree.
for tree in /sys/fs/cgroup /sys/fs/cgroup/unified /sys/fs/cgroup/systemd; do
	if [ -e "$tree/cgroup.procs" ]; then
		mkdir -p "$tree/$2/$name"
		echo $$ >"$tree/$2/$name/cgroup.procs"
	fi
done
ip link show br0 >/dev/null 2>&1 || ip link add br0 up type bridge
systemd-nspawn --directory "$1" --register=no --keep-unit --network-bridge br0 --resolv-conf=off --timezone=off \
	--link-journal=no --boot systemd.unit=multi-user.target </dev/null >"$1.log" 2>&1 &
until init=$(pgrep --parent $! --exact systemd) && [ -S "/proc/$init/root/run/systemd/private" ]; do
	kill -0 $! || { cat "$1.log"; exit 1; }
	sleep 0.1
done
echo "$init"
