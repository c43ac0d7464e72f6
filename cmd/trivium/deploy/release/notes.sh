#!/bin/sh
# Prints the changelog's section for the tag $1. A pre-release uses the section of its release.
set -eu

version=${1#v}
version=${version%%-*}
if [ "v$version" != "$1" ]; then
	echo "This is a release candidate of $version."
fi

# Relative links do not work on the release page.
awk -v version="$version" '/^## / { inside = $2 == version; next } inside' CHANGELOG.md |
	sed "s|](docs/|](https://github.com/trivium-mq/trivium/blob/$1/docs/|g" | grep '' ||
	{ echo "CHANGELOG.md has no section $version" >&2; exit 1; }
