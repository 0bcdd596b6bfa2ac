#!/usr/bin/env bash
# Installs what `make test-integration` needs and this machine lacks, on Debian and Ubuntu. Elsewhere it lists
# what to install. It checks versions first, then says what it will change, and prints nothing if all is there.
#
#   scripts/install-test-deps.sh [--check] [SCOPE]
#
#   --check  only say what would change, and exit with 1 if anything would
#   go       leave out Node.js, Python and Java, for `make test-go`
#   deep     add the system tools of the deep tier
#   deploy   add those, and Kubernetes from conda-forge
#   servers  add other versions of the servers from conda-forge
set -euo pipefail

root=$(cd "$(dirname "$0")/.." && pwd)

check=
if [ "${1:-}" = --check ]; then
	check=1
	shift
fi
scope=${1:-}

fail() {
	echo "$*" >&2
	exit 1
}
case $scope in '' | go | deep | deploy | servers) ;; *) fail "unknown scope $scope: use go, deep, deploy or servers" ;; esac
command -v go >/dev/null || fail "Go is not on the PATH: install the version that go.mod names, or a later one, from https://go.dev/dl/"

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
# Releases are built from the history, and the Python SDK is also installed from a git URL.
command -v git >/dev/null || missing+=(git)
# The examples of the manual are run as they are written.
command -v curl >/dev/null || missing+=(curl)
command -v jq >/dev/null || missing+=(jq)
# `make lint` checks the shell scripts.
command -v shellcheck >/dev/null || missing+=(shellcheck)
# The alerts are tested with the programs that run them.
{ command -v prometheus && command -v promtool; } >/dev/null || missing+=(prometheus)
{ command -v prometheus-alertmanager alertmanager && command -v amtool; } >/dev/null || missing+=(prometheus-alertmanager)
if [ "$scope" != go ]; then
	# The console is tested in a browser, which needs a font.
	if grep -qsx ID=debian /etc/os-release; then
		command -v chromium-headless-shell >/dev/null || missing+=(chromium-headless-shell)
	else
		command -v chromium chromium-browser google-chrome >/dev/null || missing+=(chromium)
	fi
	[ "$(uname)" = Darwin ] || [ -n "$(find /usr/share/fonts -name DejaVuSans.ttf 2>/dev/null)" ] || missing+=(fonts-dejavu-core)
fi
if [ "$scope" = deep ] || [ "$scope" = deploy ]; then
	# Networks that a test cuts, in namespaces of its own.
	command -v ip >/dev/null || [ -x /usr/sbin/ip ] || [ -x /sbin/ip ] || missing+=(iproute2)
	# File system images, whose power a test cuts.
	command -v mkfs.ext4 >/dev/null || [ -x /usr/sbin/mkfs.ext4 ] || [ -x /sbin/mkfs.ext4 ] || missing+=(e2fsprogs)
	# The package creates a user, and systemd rates its units.
	command -v useradd >/dev/null || [ -x /usr/sbin/useradd ] || missing+=(passwd)
	command -v systemd-analyze >/dev/null || missing+=(systemd)
	# Processes run as the users of their containers.
	[ "$(id -u)" -eq 0 ] || command -v newuidmap >/dev/null || missing+=(uidmap)
fi
if [ "$scope" = deploy ]; then
	command -v systemd-nspawn >/dev/null || missing+=(systemd-container)
	command -v pgrep >/dev/null || missing+=(procps)
	command -v rpm >/dev/null || missing+=(rpm)
	command -v busybox >/dev/null || missing+=(busybox)
	command -v qemu-aarch64 >/dev/null || missing+=(qemu-user)
fi
# Modules are fetched over TLS.
[ -e /etc/ssl/certs/ca-certificates.crt ] || [ -d /etc/pki ] || [ -e /etc/ssl/cert.pem ] || [ -n "${SSL_CERT_FILE:-}" ] || missing+=(ca-certificates)

at_least() { printf '%s\n' "$1" "$2" | sort --version-sort --check=quiet; }

# require NAME MINIMUM FOUND stops the script if a toolchain is missing or too old for the SDKs.
require() {
	at_least "$2" "$3" || fail "The SDKs need $1 $2 or later, but this system has ${3:-none that runs}. Put such a version first on the PATH," \
		'or use `make deps-go test-go`. Nothing has been installed.'
}

# The programs that go into bin/, each with a script install-NAME.sh.
programs=()
if [ "$scope" != go ]; then
	require Python 3.15 "$(python3 --version 2>/dev/null | cut -d' ' -f2)"
	require JDK 25 "$(javac -version 2>&1 | sed -n 's/^javac //p')"
	require Maven 3.10 "$(mvn --batch-mode --version 2>/dev/null | sed -nE 's/.*Apache Maven ([0-9.]+).*/\1/p')"
	require Node.js 26 "$(node --version 2>/dev/null | tr -d v)"
	"$root/scripts/install-kafka.sh" --check || programs+=(kafka)
fi
"$root/scripts/install-nats.sh" --check || programs+=(nats)

# The services that the missing packages would start at boot.
services=()
for package in ${missing[@]+"${missing[@]}"}; do
	case $package in
	postgresql | pgbouncer | redis-server | prometheus | prometheus-alertmanager) services+=("$package") ;;
	mariadb-server) services+=(mariadb mariadb.socket) ;;
	rabbitmq-server)
		services+=("$package")
		command -v epmd >/dev/null || services+=(epmd epmd.socket)
		;;
	esac
done

if [ $((${#missing[@]} + ${#programs[@]})) -gt 0 ]; then
	echo "For the tests, scripts/install-test-deps.sh will:"
	[ ${#missing[@]} -eq 0 ] || echo "  * install these system packages and their dependencies as root: ${missing[*]}"
	[ ${#services[@]} -eq 0 ] || echo "  * leave their services stopped and disabled: ${services[*]}"
	[ ${#programs[@]} -eq 0 ] || echo "  * put these programs into $root/bin: ${programs[*]}"
	[ -z "$check" ] || fail "Nothing has been installed. To do so, run \`$([ -z "$scope" ] && echo make deps || echo "scripts/install-test-deps.sh $scope")\`."
fi
[ -z "$check" ] || exit 0

install_packages() (
	command -v apt-get >/dev/null || fail "There is no apt-get here. Install those packages (the names are Debian's) as this system does."
	as_root=(env)
	if [ "$(id -u)" -ne 0 ]; then
		sudo true || fail "That needs root. As root, run: apt-get update && apt-get install --no-install-recommends ${missing[*]}"
		as_root=(sudo env)
	fi
	"${as_root[@]}" apt-get update -qq
	# Debian starts a service when its package is installed, unless this file forbids it.
	if [ ${#services[@]} -gt 0 ] && [ ! -e /usr/sbin/policy-rc.d ]; then
		trap '"${as_root[@]}" rm -f /usr/sbin/policy-rc.d' EXIT
		printf '#!/bin/sh\nexit 101\n' | "${as_root[@]}" tee /usr/sbin/policy-rc.d >/dev/null
		"${as_root[@]}" chmod 755 /usr/sbin/policy-rc.d
	fi
	"${as_root[@]}" DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
		-o Dpkg::Options::=--force-confold "${missing[@]}" >/dev/null
	for service in ${services[@]+"${services[@]}"}; do
		if command -v systemctl >/dev/null; then
			"${as_root[@]}" systemctl --quiet disable "$service" 2>/dev/null
		elif [ -e "/etc/init.d/$service" ]; then
			"${as_root[@]}" /usr/sbin/update-rc.d "$service" disable >/dev/null
		fi || echo "Could not disable the service $service, so it may start at the next boot." >&2
	done
)
[ ${#missing[@]} -eq 0 ] || install_packages
for program in ${programs[@]+"${programs[@]}"}; do
	"$root/scripts/install-$program.sh"
done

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
case $scope in
deploy)
	install_conda kubernetes/1.30.3 kubernetes-server=1.30.3 kubernetes-helm=3.19.0 etcd=3.4.16 # the oldest that the chart supports
	install_conda kubernetes/1.34.3 kubernetes-server=1.34.3 kubernetes-helm=4.2.0 etcd=3.4.16
	ln -sf kubernetes/1.34.3/bin/helm "$root/bin/helm"
	;;
servers)
	install_conda servers/postgresql-18 postgresql=18
	install_conda servers/mysql-8.4 mysql-server=8.4 mysql-client=8.4
	install_conda servers/mysql-9 mysql-server=9.6 mysql-client=9.6
	install_conda servers/valkey valkey-server=9.1
	install_conda servers/rabbitmq-4 rabbitmq-server=4.2
	ASSENT_TEST_KAFKA=$root/bin/servers/kafka-3.9 "$root/scripts/install-kafka.sh" 3.9.1
	;;
esac
