#!/bin/sh
# Prints the conda environment that holds RabbitMQ: RABBITMQ_PREFIX if it is set,
# otherwise one in the user's cache directory, which is installed on first use.
# An argument selects another version, for which RABBITMQ_PREFIX does not count.
set -eu

version=${1:-4.2.5}
if [ $# -gt 0 ]; then
	unset RABBITMQ_PREFIX
fi
prefix=${RABBITMQ_PREFIX:-${XDG_CACHE_HOME:-$HOME/.cache}/trivium/rabbitmq-$version}

if [ -z "${RABBITMQ_PREFIX:-}" ] && [ ! -e "$prefix/.installed" ]; then
	if ! command -v micromamba >/dev/null; then
		echo "cannot install RabbitMQ: install micromamba, or set RABBITMQ_PREFIX to a conda environment with rabbitmq-server $version" >&2
		exit 1
	fi
	rm -rf "$prefix"
	micromamba create -q -y -p "$prefix" -c conda-forge "rabbitmq-server=$version" >&2
	touch "$prefix/.installed"
fi
cd "$prefix" && pwd
