#!/bin/sh
# Runs the tests of RabbitMQ's Go client for AMQP 1.0. TestRabbitMQClientSuite starts the node.
set -eu

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
trap 'exit 1' INT TERM

source=$(go mod download -json github.com/rabbitmq/rabbitmq-amqp-go-client@v0.4.0 | sed -n 's/^[[:space:]]*"Dir": "\(.*\)",$/\1/p')
cp -R "$source" "$dir/src"
chmod -R u+w "$dir/src"
cd "$dir/src"

# TLS and OAuth need that project's files. The others need SQL filters, the annotations of the outcome
# modified, and "rabbit" in the name of a node.
go test -count=1 -timeout 20m ./pkg/rabbitmqamqp -ginkgo.no-color -ginkgo.timeout 10m \
	-ginkgo.skip 'TLS|OAuth|SQL filter|requeue the message to the queue with annotations|Queue Declare With Parameters and Get'
