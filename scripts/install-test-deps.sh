#!/usr/bin/env bash
# Installs what the tests need and this machine lacks. Nothing is installed, and
# nothing printed, where all is there. Debian and its kin; elsewhere it says what
# to install. With the argument "deploy" or "servers": for `make test-deploy` or
# `make test-servers` as well. With "go": only for `make test-go`, so without Node.js,
# Python and Java. No system service is started or enabled.
set -euo pipefail

root=$(cd "$(dirname "$0")/.." && pwd)

missing=()
command -v make >/dev/null || missing+=(make)
# The race detector is linked with a C compiler, and needs the C library's headers.
if ! echo '#include <stdlib.h>' | "${CC:-gcc}" -E - >/dev/null 2>&1; then
	missing+=(gcc libc6-dev)
fi
# A PostgreSQL server; the tests start their own throw-away clusters of it.
compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || command -v initdb >/dev/null || missing+=(postgresql)
# A pooler in front of such servers.
command -v pgbouncer >/dev/null || [ -x /usr/sbin/pgbouncer ] || missing+=(pgbouncer)
# The other agents' servers, of which the tests also start their own instances.
command -v mariadbd >/dev/null || [ -x /usr/sbin/mariadbd ] || missing+=(mariadb-server)
command -v redis-server >/dev/null || missing+=(redis-server)
[ -d "${ASSENT_TEST_RABBITMQ:-/usr}/lib/rabbitmq" ] || missing+=(rabbitmq-server)
# Networks that a test cuts, in namespaces of its own: ip.
command -v ip >/dev/null || [ -x /usr/sbin/ip ] || [ -x /sbin/ip ] || missing+=(iproute2)
# The examples of the manual are run as they are written.
command -v curl >/dev/null || missing+=(curl)
# The alerts are tested with the programs that run them.
{ command -v prometheus && command -v promtool; } >/dev/null || missing+=(prometheus)
{ command -v prometheus-alertmanager alertmanager && command -v amtool; } >/dev/null || missing+=(prometheus-alertmanager)
if [ "${1:-}" != go ]; then
	# The console is tested in a browser, which needs a font.
	command -v chromium chromium-browser google-chrome >/dev/null || missing+=(chromium)
	[ -n "$(find /usr/share/fonts -name DejaVuSans.ttf 2>/dev/null)" ] || missing+=(fonts-dejavu-core)
	# For the TypeScript SDK, and the console's checkers.
	command -v node >/dev/null || missing+=(nodejs)
	command -v npm >/dev/null || missing+=(npm)
	# For the Python SDK. Debian's Python cannot create a virtual environment without this package.
	python3 -c 'import ensurepip, venv' 2>/dev/null || missing+=(python3-venv)
	command -v git >/dev/null || missing+=(git) # the package is also installed from a git URL
	# For the Java SDK, and for Kafka, which runs from jars that Maven fetches.
	command -v javac >/dev/null || missing+=(default-jdk-headless)
	command -v mvn >/dev/null || missing+=(maven)
fi
# The package makes a user, and systemd rates its units.
command -v useradd >/dev/null || [ -x /usr/sbin/useradd ] || missing+=(passwd)
command -v systemd-analyze >/dev/null || missing+=(systemd)
# Processes run as the users of their containers.
[ "$(id -u)" -eq 0 ] || command -v newuidmap >/dev/null || missing+=(uidmap)
if [ "${1:-}" = deploy ]; then
	command -v systemd-nspawn >/dev/null || missing+=(systemd-container)
	command -v pgrep >/dev/null || missing+=(procps)
	command -v rpm >/dev/null || missing+=(rpm)
	command -v busybox >/dev/null || missing+=(busybox)
	command -v qemu-aarch64 >/dev/null || missing+=(qemu-user)
fi
# Modules are fetched over TLS.
[ -e /etc/ssl/certs/ca-certificates.crt ] || [ -d /etc/pki ] || [ -n "${SSL_CERT_FILE:-}" ] || missing+=(ca-certificates)

if ! command -v go >/dev/null; then
	echo "Go is not on the PATH: install the version that go.mod names, or a later one, from https://go.dev/dl/" >&2
	exit 1
fi

install_packages() (
	if ! command -v apt-get >/dev/null; then
		echo "The tests need: ${missing[*]} (Debian's names). There is no apt-get here; install them as this system does." >&2
		exit 1
	fi
	as_root=()
	if [ "$(id -u)" -ne 0 ]; then
		if ! sudo -n true 2>/dev/null; then
			echo "The tests need packages that are not installed. As root, run:" >&2
			echo "  apt-get update && apt-get install -y --no-install-recommends ${missing[*]}" >&2
			exit 1
		fi
		as_root=(sudo -n)
	fi
	echo "installing for the tests: ${missing[*]}"
	case " ${missing[*]} " in *" postgresql "*)
		# Without the cluster that the package would make and start.
		if [ ! -e /etc/postgresql-common/createcluster.conf ]; then
			"${as_root[@]}" mkdir -p /etc/postgresql-common
			echo "create_main_cluster = false" | "${as_root[@]}" tee /etc/postgresql-common/createcluster.conf >/dev/null
		fi
		;;
	esac
	case " ${missing[*]} " in *" pgbouncer "*)
		# Without the service that the package would start, under either kind of init.
		if [ ! -e /etc/default/pgbouncer ]; then
			"${as_root[@]}" mkdir -p /etc/systemd/system
			"${as_root[@]}" ln -sf /dev/null /etc/systemd/system/pgbouncer.service
			echo "START=0" | "${as_root[@]}" tee /etc/default/pgbouncer >/dev/null
		fi
		;;
	esac
	for service in prometheus prometheus-alertmanager; do
		# Likewise. Their init scripts have no such switch, but begin by running this file.
		if [[ " ${missing[*]} " == *" $service "* && ! -e /etc/default/$service && ! -e /etc/systemd/system/$service.service ]]; then
			"${as_root[@]}" mkdir -p /etc/systemd/system
			"${as_root[@]}" ln -s /dev/null "/etc/systemd/system/$service.service"
			echo "exit 0" | "${as_root[@]}" tee "/etc/default/$service" >/dev/null
		fi
	done
	# These packages' services have no switch. Mask them for systemd; for other inits, forbid starts while the
	# packages are installed, and disable them afterwards.
	services=()
	[[ " ${missing[*]} " != *" mariadb-server "* ]] || services+=(mariadb)
	[[ " ${missing[*]} " != *" redis-server "* ]] || services+=(redis-server)
	[[ " ${missing[*]} " != *" rabbitmq-server "* ]] || services+=(rabbitmq-server)
	units=("${services[@]/%/.service}")
	[[ " ${missing[*]} " != *" rabbitmq-server "* ]] || command -v epmd >/dev/null || units+=(epmd.service epmd.socket)
	for unit in "${units[@]}"; do
		"${as_root[@]}" mkdir -p /etc/systemd/system
		[ -e "/etc/systemd/system/$unit" ] || "${as_root[@]}" ln -sf /dev/null "/etc/systemd/system/$unit"
	done
	if [ ${#services[@]} -gt 0 ] && [ ! -e /usr/sbin/policy-rc.d ]; then
		trap '"${as_root[@]}" rm -f /usr/sbin/policy-rc.d' EXIT
		printf '#!/bin/sh\nexit 101\n' | "${as_root[@]}" install -m 755 /dev/stdin /usr/sbin/policy-rc.d
	fi
	"${as_root[@]}" apt-get update -qq
	"${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
		-o Dpkg::Options::=--force-confold "${missing[@]}" >/dev/null
	for service in "${services[@]}"; do
		[ ! -e "/etc/init.d/$service" ] || "${as_root[@]}" /usr/sbin/update-rc.d "$service" disable >/dev/null 2>&1 || true
	done
)
[ ${#missing[@]} -eq 0 ] || install_packages

# too_old reports a toolchain that the SDKs do not support, such as the Node.js of Debian 12.
too_old() {
	echo "The SDKs need $1 or later, but found $2. Put a newer one first on the PATH, or run \`make test-go\`." >&2
	exit 1
}
at_least() { printf '%s\n' "$1" "$2" | sort --version-sort --check=quiet; }
if [ -z "${1:-}" ] || [ "$1" = deploy ]; then
	found=$(node --version) && at_least v20.19 "$found" || too_old "Node.js 20.19" "$found"
	found=$(python3 --version) && at_least "Python 3.11" "$found" || too_old "Python 3.11" "$found"
	found=$(javac -version 2>&1 | grep '^javac') && at_least "javac 17" "$found" || too_old "JDK 17" "$found"
fi

[ "${1:-}" = go ] || "$root/scripts/install-kafka.sh"
"$root/scripts/install-nats.sh"

# What Debian lacks comes from conda-forge: install_conda DIRECTORY PACKAGE... installs into bin/DIRECTORY.
install_conda() {
	local prefix=$root/bin/$1 conda
	shift
	[ ! -e "$prefix/complete" ] || return 0
	if ! conda=$(command -v micromamba || command -v mamba || command -v conda); then
		echo "These tests need micromamba, mamba or conda to install $*: put one on the PATH." >&2
		exit 1
	fi
	echo "installing for the tests: $*"
	rm -rf "$prefix"
	"$conda" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$@" >/dev/null
	touch "$prefix/complete"
}
case "${1:-}" in
deploy)
	install_conda kubernetes/1.30.3 kubernetes-server=1.30.3 kubernetes-helm=3.19.0 etcd=3.4.16 # the oldest that the chart supports
	install_conda kubernetes/1.34.3 kubernetes-server=1.34.3 kubernetes-helm=4.2.0 etcd=3.4.16
	ln -sf kubernetes/1.34.3/bin/helm "$root/bin/helm"
	;;
servers)
	install_conda servers/mysql-8.4 mysql-server=8.4
	install_conda servers/mysql-9 mysql-server=9.6
	install_conda servers/valkey valkey-server=9.1
	install_conda servers/rabbitmq-4 rabbitmq-server=4.2
	ASSENT_TEST_KAFKA=$root/bin/servers/kafka-3.9 "$root/scripts/install-kafka.sh" 3.9.1
	;;
esac
