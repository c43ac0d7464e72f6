#!/bin/sh
# Installs what the tests need beyond Go: Debian's clients and, through npm,
# the JavaScript ones. Does nothing where they are there already. Where it
# cannot install, the tests that need the client say "skipped" (in CI they fail).
set -u
cd "$(dirname "$0")"

missing=""
want() { # want PACKAGE TEST-COMMAND...
	pkg=$1
	shift
	"$@" >/dev/null 2>&1 || missing="$missing $pkg"
}
want curl command -v curl
want openssl command -v openssl
want kcat command -v kcat
want jq command -v jq
want chromium command -v chromium # drives the web console
want mosquitto-clients command -v mosquitto_pub
want mosquitto sh -c 'command -v mosquitto || test -x /usr/sbin/mosquitto' # the broker that replies are compared with
want prometheus command -v promtool # scrapes a broker and tests the alert rules
want python3-pika /usr/bin/python3 -c 'import pika'
want python3-aio-pika /usr/bin/python3 -c 'import aio_pika'
want python3-amqp /usr/bin/python3 -c 'import amqp'
want python3-celery /usr/bin/python3 -c 'import celery'
want python3-flask /usr/bin/python3 -c 'import flask' # receives the webhook of the guide
want python3-confluent-kafka /usr/bin/python3 -c 'import confluent_kafka'
want python3-paho-mqtt /usr/bin/python3 -c 'import paho.mqtt.client'
want python3-qpid-proton /usr/bin/python3 -c 'import proton'
want python3-stomp /usr/bin/python3 -c 'import stomp'
command -v node >/dev/null 2>&1 || missing="$missing nodejs npm"

if [ -n "$missing" ]; then
	if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null 2>&1; then
		export DEBIAN_FRONTEND=noninteractive
		apt-get update -qq && apt-get install -y -qq --no-install-recommends $missing >/dev/null ||
			echo "clients: could not install$missing" >&2
	else
		echo "clients: not root or no apt-get; missing$missing" >&2
	fi
fi

# Debian has no Helm package. integration/operations/deploy also looks in this directory.
helm=${XDG_CACHE_HOME:-$HOME/.cache}/trivium/helm
if ! command -v helm >/dev/null 2>&1 && [ ! -x "$helm/bin/helm" ]; then
	micromamba create -q -y -p "$helm" -c conda-forge kubernetes-helm >/dev/null ||
		echo "clients: install helm, or micromamba to get it from conda-forge" >&2
fi

# The S3 server. integration/support/harness also looks in this directory.
minio=${XDG_CACHE_HOME:-$HOME/.cache}/trivium/minio
if ! command -v minio >/dev/null 2>&1 && [ ! -x "$minio/bin/minio" ]; then
	micromamba create -q -y -p "$minio" -c conda-forge minio-server >/dev/null ||
		echo "clients: install minio, or micromamba to get it from conda-forge" >&2
fi

if command -v npm >/dev/null 2>&1; then
	[ -d node_modules/mqtt ] && [ -d node_modules/amqplib ] && [ -d node_modules/kafkajs ] && [ -d node_modules/playwright-core ] && [ -d node_modules/oidc-provider ] && [ -d node_modules/axe-core ] && [ -d node_modules/rhea ] && [ -d node_modules/amqp-connection-manager ] && [ -d node_modules/@stomp/stompjs ] && [ -d node_modules/@platformatic/kafka ] ||
		npm install --silent --no-audit --no-fund || echo "clients: npm install failed" >&2
fi
exit 0
