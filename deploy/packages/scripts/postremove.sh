#!/bin/sh
set -e

case "$1" in *upgrade | abort-* | [1-9]) exit 0 ;; esac

if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi

# Even a purge keeps the data: it may be the only record of whether a payment was committed.
# The user stays too, so that no other account inherits its UID and with it these files.
for dir in /var/lib/assent /var/backups/assent /var/log/assent; do
	if [ -d "$dir" ] && ! rmdir "$dir" 2>/dev/null; then
		echo "Kept $dir. Delete it yourself once you no longer need it."
	fi
done
