#!/bin/sh
# Prints the conda environment that holds RabbitMQ: RABBITMQ_PREFIX if it is set,
# otherwise one in the user's cache directory, which is installed on first use.
set -eu

version=4.2.5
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
