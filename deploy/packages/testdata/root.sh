#!/bin/sh
# Builds a root file system in $1 without downloading anything. It overlays the host's programs,
# but has none of its settings, users, packages or enabled services.
set -eu
umask 022

mkdir -p "$1" "$1.upper" "$1.work"
cd "$1"
mkdir -p usr etc/systemd/system dev proc sys run root var/log var/lib/dpkg/info var/lib/dpkg/updates
mkdir -m 1777 tmp var/tmp
mount -t overlay overlay -o "lowerdir=/usr,upperdir=$1.upper,workdir=$1.work" usr
ln -s usr/bin usr/sbin usr/lib usr/lib64 .
ln -s ../run var/run
rm -f usr/sbin/policy-rc.d
mknod -m 666 dev/null c 1 3

echo root:x:0:0::/root:/bin/sh >etc/passwd
echo root:x:0: >etc/group
echo 127.0.0.1 localhost >etc/hosts
touch etc/login.defs etc/machine-id
printf '%s\n' 'Package: passwd' 'Status: install ok installed' 'Version: 1' 'Architecture: all' \
	'Maintainer: none' 'Description: in /usr' >var/lib/dpkg/status
touch var/lib/dpkg/info/passwd.list

# Of the services in /usr, only the journal starts.
rm -rf usr/lib/systemd/system/*.wants usr/lib/systemd/system-generators usr/local/lib/systemd
mkdir etc/systemd/system/sysinit.target.wants
ln -s /usr/lib/systemd/system/systemd-journald.service etc/systemd/system/sysinit.target.wants/
