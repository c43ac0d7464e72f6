#!/bin/sh
# Runs franz-go's own kgo tests, in the version that go.mod names, against one node.
#
# usage: kgo.sh BINARY [go test flags, such as -test.run TestGroupETL]
#
# KGO_TEST_RECORDS is the number of records in the ETL tests (franz-go's default is
# 500000). KGO_PORT is the node's Kafka port. docs/internals/testing.md explains the exclusions.
set -eu

bin=$1
shift
skip='^(Test848RegexBrokerResolves|TestConsumeRegex|TestConsumeRegexShareSkipsInternal)$'
dir=$(mktemp -d)
trap 'kill $pid 2>/dev/null; wait; rm -rf "$dir"' EXIT
trap 'exit 1' INT TERM

export KGO_SEEDS="127.0.0.1:${KGO_PORT:-19192}" KGO_TEST_RF=1 KGO_LOG_LEVEL="${KGO_LOG_LEVEL:-none}"
export KGO_TEST_SCRAM_SEEDS="$KGO_SEEDS" KGO_TEST_SCRAM=guest:guest
"$bin" serve --data "$dir/data" --kafka "$KGO_SEEDS" --amqp off --mqtt off --http off >"$dir/log" 2>&1 &
pid=$!
go test -c -o "$dir/kgo.test" github.com/twmb/franz-go/pkg/kgo
until grep -q 'Server startup complete' "$dir/log"; do
	kill -0 $pid || { cat "$dir/log"; exit 1; }
	sleep 0.1
done
cd "$(go list -f '{{.Dir}}' github.com/twmb/franz-go/pkg/kgo)" # some tests read the source
"$dir/kgo.test" -test.v -test.timeout 30m -test.parallel 4 -test.skip "$skip" "$@" || { tail -n 20 "$dir/log"; exit 1; }
