#!/usr/bin/env bash
# Runs a command on a copy of the checkout as the user nobody, in a path with a space, and with an empty volume
# for temporary files. Without the rights for that, it runs the command in the checkout itself.
set -euo pipefail

# In the mount namespace, with home set. The directories of Go may lie in a home directory that nobody cannot enter.
enter() {
	mount -t tmpfs -o size=8g tmpfs "$home/tmp"
	mount --bind -o ro "$(go env GOROOT)" "$home/goroot"
	mount --bind -o ro "$(go env GOMODCACHE)" "$home/modules"

	cd "$home/My Code"
	exec setpriv --reuid nobody --regid nogroup --clear-groups \
		env -u XDG_CACHE_HOME -u XDG_CONFIG_HOME -u GOROOT -u GOPATH -u GOTMPDIR \
		HOME="$home" TMPDIR="$home/tmp" PATH="$home/goroot/bin:/usr/bin:/bin" \
		GOCACHE="$home/build" GOMODCACHE="$home/modules" GOPROXY=off GOTOOLCHAIN=local "$@"
}

home=$(mktemp -d)
trap 'rm -rf "$home"' EXIT
mkdir "$home"/{tmp,goroot,modules,"My Code"}

if ! unshare --mount sh -c 'mount -t tmpfs tmpfs "$0" && setpriv --reuid nobody --regid nogroup --clear-groups true' "$home/tmp" 2>/dev/null; then
	echo "failed to mount a volume or to change the user; running $* as the current user" >&2
	"$@"
	exit
fi

go mod download
tar -c --exclude ./.git --exclude ./bin --exclude ./dist --exclude node_modules . | tar -x -C "$home/My Code"
chown -R nobody "$home"

# Hard links make the copy of the build cache cheap. Its files keep their owner, so only new ones can be written.
cache=$(go env GOCACHE)
mkdir -p "$cache" # it does not exist if nothing has been compiled yet
cp -alT "$cache" "$home/build" 2>/dev/null || { rm -rf "$home/build" && cp -aT "$cache" "$home/build"; }
find "$home/build" -type d -exec chown nobody {} +

export home
export -f enter
unshare --mount bash -euc 'enter "$@"' enter "$@"
