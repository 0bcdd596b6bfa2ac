#!/bin/sh
set -e

if command -v useradd >/dev/null; then
	getent group assent >/dev/null || groupadd --system assent
	getent passwd assent >/dev/null || useradd --system --gid assent --home-dir /var/lib/assent --shell /usr/sbin/nologin assent
else # BusyBox
	getent group assent >/dev/null || addgroup -S assent
	getent passwd assent >/dev/null || adduser -S -D -H -G assent -h /var/lib/assent -s /sbin/nologin assent
fi
