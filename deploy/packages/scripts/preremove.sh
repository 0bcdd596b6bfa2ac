#!/bin/sh
set -e

# An upgrade never stops the node. rpm passes the number of versions that remain.
case "$1" in upgrade | failed-upgrade | deconfigure | [1-9]) exit 0 ;; esac

if [ -d /run/systemd/system ]; then
	systemctl stop assent-backup.timer assent-backup.service assent.service
elif [ -e /run/openrc/started/assent ]; then
	rc-service assent stop
fi
if command -v systemctl >/dev/null; then
	systemctl disable --quiet assent-backup.timer assent.service || true
fi
rm -f /etc/runlevels/*/assent
