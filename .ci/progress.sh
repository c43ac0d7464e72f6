#!/bin/sh
# Runs a `go build -v` command line. Instead of the name of every package, it prints a line of progress
# every ten seconds, and the compiler's messages at the end.
set -u
log=$(mktemp) || exit

# go prints a package as its import path alone. A message has a space or a colon.
package='^[^ :]*$'
download='^go: downloading '

report() {
	seconds=0
	while sleep 10 >/dev/null 2>&1; do
		seconds=$((seconds + 10))
		current=$(grep "$package" "$log" | tail -n 1)
		if [ -n "$current" ]; then
			echo "  $seconds s: $(grep -c "$package" "$log") packages compiled, now ${current#github.com/}"
		else
			echo "  $seconds s: $(grep -c "$download" "$log") modules downloaded"
		fi
	done
}

report &
reporter=$!
trap 'kill $reporter 2>/dev/null; rm -f "$log"' EXIT
trap 'exit 130' INT TERM

"$@" 2>"$log"
status=$?
grep -v -e "$package" -e "$download" "$log" >&2
exit $status
