#!/bin/sh
# Runs franz-go's own kgo tests, in the version that go.mod names. TestKgoSuite starts the node.
#
# usage: kgo.sh KAFKA_ADDRESS [go test flags, such as -test.run TestGroupETL]
#
# KGO_TEST_RECORDS is the number of records in the ETL tests (franz-go's default is
# 500000). docs/internals/testing.md explains the exclusions.
set -eu

export KGO_SEEDS="$1" KGO_TEST_RF=1 KGO_LOG_LEVEL="${KGO_LOG_LEVEL:-none}"
export KGO_TEST_SCRAM_SEEDS="$KGO_SEEDS" KGO_TEST_SCRAM=guest:guest
shift
skip='^(Test848RegexBrokerResolves|TestConsumeRegex|TestConsumeRegexShareSkipsInternal)$'
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
trap 'exit 1' INT TERM

go test -c -o "$dir/kgo.test" github.com/twmb/franz-go/pkg/kgo
cd "$(go list -f '{{.Dir}}' github.com/twmb/franz-go/pkg/kgo)" # some tests read the source
"$dir/kgo.test" -test.v -test.timeout 30m -test.parallel 4 -test.skip "$skip" "$@"
