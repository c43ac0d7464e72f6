#!/bin/sh
# Runs amqp091-go's own integration tests, in the version that go.mod names. TestAMQP091Suite
# starts the node.
#
# usage: amqp091.sh AMQP_ADDRESS HTTP_ADDRESS [go test flags, such as -test.run TestIntegrationTx]
#
# The tests hard-code RabbitMQ's ports, so they are compiled from a copy in which those are replaced.
set -eu

amqp=${1##*:}
http=${2##*:}
shift 2
module=github.com/rabbitmq/amqp091-go
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
trap 'exit 1' INT TERM

go mod download $module
cp -R "$(go list -m -f '{{.Dir}}' $module)" "$dir/src"
chmod -R u+w "$dir/src"
cd "$dir/src"
files=$(grep -l '^//go:build integration' ./*_test.go)
sed -i.orig -e "s/15672/$http/g" -e "s/:5672/:$amqp/g" $files internal/utils/http.go
go test -c -tags integration -o "$dir/amqp091.test" .

tests=$(sed -n 's/^func \(Test[A-Za-z0-9_]*\)(t .*/\1/p' $files | paste -s -d '|' -)
status=0
AMQP_URL="amqp://guest:guest@127.0.0.1:$amqp/" "$dir/amqp091.test" -test.v -test.timeout 20m -test.run "^($tests)\$" "$@" >"$dir/out" 2>&1 || status=$?
[ $status = 0 ] || cat "$dir/out"
grep '^--- \(FAIL\|SKIP\)' "$dir/out" || true
echo "$(grep -c '^--- PASS' "$dir/out") passed, $(grep -c '^--- FAIL' "$dir/out") failed, $(grep -c '^--- SKIP' "$dir/out") skipped"
exit $status
