#!/bin/sh
# Generates the keys, tokens and passwords that are missing, which is all of them on the first "docker compose up".
# Each directory in /keys is a volume that only one other container mounts.
set -eu
umask 077
cd /authority

password() { od -An -N16 -tx1 /dev/urandom | tr -d ' \n'; }

# identity NAME ROLE
identity() {
	assent token new "$1" --role "$2" --identities secure/identities.yaml >"/keys/$1/token"
	cp secure/ca.pem "/keys/$1"
}

# certificate NAME HOST
certificate() {
	assent secure cert secure --service "$1=$2" >/dev/null
	cp "secure/services/$1.pem" "/keys/$1/tls.pem"
	cp "secure/services/$1.key" "/keys/$1/tls.key"
}

# agent SERVICE HOST
agent() {
	identity "$1" "register:$1"
	certificate "$1" "$2"
	assent service key "$1" --signing-keys secure/n1/signing.keys >"/keys/$1/service.key"
}

if [ ! -e complete ]; then
	rm -rf secure # left by an interrupted run; no container has used it

	# The identities below replace the one whose token this prints.
	assent secure init secure --nodes n1=n1,n2=n2,n3=n3 --data /var/lib/assent >/dev/null
	identity admin admin
	identity prometheus read
	for node in n1 n2 n3; do
		identity $node read # for its health check
	done

	for bank in bank-a bank-b; do
		agent $bank $bank
		password >/keys/postgres/$bank
		echo "postgres://$bank:$(cat /keys/postgres/$bank)@postgres/$bank?sslmode=verify-full&sslrootcert=/keys/ca.pem" >/keys/$bank/dsn
	done

	for node in n1 n2 n3; do
		cp secure/identities.yaml secure/$node
		cp secure/$node/* /keys/$node
	done
	certificate postgres postgres
	password >/keys/postgres/password
	password >/keys/grafana/password

	chown -R 65532:65532 /keys/admin /keys/n? /keys/bank-?
	chown -R 999:999 /keys/postgres
	chown -R 65534:65534 /keys/prometheus
	chown -R 472:0 /keys/grafana
	touch complete
fi

# These have markers of their own, so that a new kind of agent can join existing volumes.
for kind in mysql redis kafka nats rabbitmq; do
	if [ ! -e complete-$kind ]; then
		agent $kind $kind-agent
		chown -R 65532:65532 /keys/$kind
		for node in n1 n2 n3; do
			cp secure/identities.yaml /keys/$node # keeps the file's owner
		done
		touch complete-$kind
	fi
done
