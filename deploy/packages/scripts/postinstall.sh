#!/bin/sh
# Runs after an installation and after an upgrade, under dpkg, rpm and apk.
set -e

case "$1" in abort-*) exit 0 ;; esac

config=/etc/assent/assent.yaml
deploy_guide=https://github.com/assent-tx/assent/blob/main/docs/guides/deploy.md
upgrade_guide=https://github.com/assent-tx/assent/blob/main/docs/guides/upgrade.md

# A node without a peer address is standalone. If in doubt, as with a changed command line, assume a cluster.
standalone() {
	process=/proc/$(systemctl show --property MainPID --value assent.service)
	[ "$(tr '\0' ' ' <"$process/cmdline")" = "/usr/bin/assent serve --secure --config $config " ] || return 1
	environment=$(tr '\0' '\n' <"$process/environ") || return 1
	settings=$(tr -d '\0' <"$config") || return 1
	! printf '%s\n' "$environment" "$settings" | grep -Eiq '^ASSENT_PEER=|^[^#]*peer[^a-z]*:'
}

not_restarted() {
	echo "Assent was not restarted, and still runs the previous version: $1."
	echo "Run '$2' on one node at a time. See $upgrade_guide"
}

restart() {
	if command -v deb-systemd-invoke >/dev/null; then
		deb-systemd-invoke restart assent.service # obeys policy-rc.d
	else
		systemctl restart assent.service
	fi
}

upgrade() {
	if ! standalone; then
		not_restarted "it may be part of a cluster" "systemctl restart assent"
	# The new version may write data that the old one cannot read, so a downgrade needs a backup.
	elif systemctl is-active --quiet assent-backup.timer && ! systemctl start assent-backup.service; then
		not_restarted "the backup failed" "systemctl restart assent"
	else
		echo "Restarting Assent. Check it with 'assent status'."
		restart || echo "Assent did not start: see 'journalctl -u assent'." >&2
	fi
}

mkdir -p /var/lib /var/backups
for dir in /var/lib/assent /var/backups/assent; do
	[ -e "$dir" ] || install -d -o assent -g assent -m 700 "$dir"
done

if [ -d /run/systemd/system ] && systemctl daemon-reload && systemctl is-active --quiet assent.service; then
	upgrade
elif [ -e /run/openrc/started/assent ]; then
	not_restarted "apk leaves that to you" "rc-service assent restart"
else
	start="systemctl enable --now assent"
	[ ! -e /etc/assent/backup.token ] || start="$start assent-backup.timer" # removing the package disables the timer
	[ ! -e /etc/init.d/assent ] || start="rc-update add assent && rc-service assent start"
	echo "Assent is not running. To start it (see $deploy_guide):"
	if [ ! -e "$config" ]; then
		echo "  assent secure init secure --data /var/lib/assent --nodes n1=ADDRESS"
		echo "  install -g assent -m 640 secure/n1/* /etc/assent/"
	fi
	echo "  $start"
fi
