#!/bin/sh
# Runs each fuzz target for the given time (default 1m). Minimization is limited to
# five seconds: the default minute could use up the whole run, and its executions are
# counted only at the end, so a busy machine would report "execs: 0".
set -eu
time=${1:-1m}
for file in $(git ls-files '*_test.go' | xargs grep -l '^func Fuzz'); do
	pkg=./$(dirname "$file")
	for target in $(grep -ho '^func Fuzz[A-Za-z0-9_]*' "$file" | cut -d' ' -f2); do
		echo "== $pkg $target"
		go test -run '^$' -fuzz "^$target\$" -fuzztime "$time" -fuzzminimizetime 5s "$pkg"
	done
done
