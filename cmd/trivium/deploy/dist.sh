#!/bin/sh
# Builds release archives, Debian packages and SHA256SUMS in dist/. Run it with `make dist`.
#
# VERSION and LDFLAGS come from the Makefile. PLATFORMS selects the targets.
set -eu

: "${PLATFORMS:=linux/amd64 linux/arm64 darwin/amd64 darwin/arm64}"
: "${NFPM:=go run github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0}"

# A Debian version starts with a digit. An untagged commit sorts before any release.
case $VERSION in
v[0-9]*) DEB_VERSION=${VERSION#v} ;;
*) DEB_VERSION=0.0.0~git$(printf %s "$VERSION" | tr - .) ;;
esac
export DEB_VERSION

rm -rf dist
mkdir dist
go list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Dir}}{{end}}{{end}}' ./cmd/trivium | sort -u |
	while read -r module dir; do
		printf '\n== %s\n\n' "$module"
		find "$dir" -maxdepth 1 -type f \( -iname 'licen[cs]e*' -o -iname 'notice*' -o -iname 'copying*' \) -exec cat {} +
	done >dist/LICENSES-go.txt

for platform in $PLATFORMS; do
	os=${platform%/*}
	arch=${platform#*/}
	name=trivium-$VERSION-$os-$arch
	mkdir -p "dist/$name"
	GOOS=$os GOARCH=$arch go build -ldflags "$LDFLAGS" -o "dist/$name/trivium" ./cmd/trivium
	cp -R LICENSE dist/LICENSES-go.txt README.md CHANGELOG.md docs cmd/trivium/deploy/monitoring "dist/$name"
	cp protocols/admin/console/static/lib/LICENSES.txt "dist/$name/LICENSES-console.txt"
	tar -C dist -czf "dist/$name.tar.gz" "$name"
	if [ "$os" = linux ]; then
		DEB_ARCH=$arch DEB_BINARY=dist/$name/trivium \
			$NFPM package --packager deb --config cmd/trivium/deploy/deb/nfpm.yaml --target dist/
	fi
	rm -r "dist/$name"
done

cd dist
rm LICENSES-go.txt
if command -v sha256sum >/dev/null; then
	sha256sum trivium* >SHA256SUMS
else
	shasum -a 256 trivium* >SHA256SUMS
fi
cat SHA256SUMS
