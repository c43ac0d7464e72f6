#!/bin/sh
# Usage: python_client.sh HOST:PORT
# Installs RabbitMQ's Python client for AMQP 1.0 from PyPI, once, and runs python_client.py with it.
set -eu

version=1.0.1
venv=${XDG_CACHE_HOME:-$HOME/.cache}/trivium/amqp10-python-$version
if [ ! -f "$venv/installed" ]; then
	python3 -m venv "$venv"
	"$venv/bin/pip" install -q "rabbitmq-amqp-python-client==$version"
	touch "$venv/installed"
fi
exec "$venv/bin/python" "$(dirname "$0")/python_client.py" "$1"
