#!/bin/sh
# Installs the Debian packages that peers.py needs, and runs it.
set -eu
missing=""
command -v mosquitto >/dev/null 2>&1 || missing="$missing mosquitto"
command -v strace >/dev/null 2>&1 || missing="$missing strace"
if [ -n "$missing" ]; then
	export DEBIAN_FRONTEND=noninteractive
	apt-get update -qq && apt-get install -y -qq --no-install-recommends $missing >/dev/null
fi
exec python3 "$(dirname "$0")/peers.py" "$@"
