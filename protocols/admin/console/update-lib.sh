#!/bin/sh
# Rewrites static/lib from the npm packages below. Run it after changing a version or
# the list of icons, and commit the result. Building Trivium does not need Node.js.
set -eu

packages="preact@11.3.0 htm@3.1.1 uplot@1.6.32 @dagrejs/dagre@3.1.5 bootstrap@5.3.9 lucide-static@1.94.0 @fontsource-variable/inter@5.3.2
	cbor2@2.4.1 @msgpack/msgpack@3.1.3 protobufjs@8.8.1"
bundler="esbuild@0.28.2"
icons="chevron-down chevron-left chevron-right chevron-up triangle-exclamation-point download eraser file-braces git-commit-horizontal git-fork inbox layers
	layout-dashboard log-out moon pause pin play plug plus radio-tower rewind scroll-text search send server shield
	sliders-horizontal sun trash unplug upload users-round boxes
	focus workflow"

lib=$(cd "$(dirname "$0")" && pwd)/static/lib
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
npm install --silent --no-audit --no-fund --ignore-scripts --no-package-lock --prefix . $packages $bundler
cd node_modules

rm -rf "$lib"
mkdir -p "$lib"
# copy removes source map references and makes imports relative: an import map would
# need an inline script, which the content security policy forbids.
copy() { sed -e '/^\/[/*]# sourceMappingURL=/d' -e 's|from"preact"|from"./preact.js"|' "$1" >"$lib/$2"; }
copy preact/dist/preact.mjs preact.js
copy preact/hooks/dist/hooks.mjs preact-hooks.js
copy htm/dist/htm.mjs htm.js
copy uplot/dist/uPlot.esm.js uplot.js
copy uplot/dist/uPlot.min.css uplot.css
copy @dagrejs/dagre/dist/dagre.esm.js dagre.js
copy bootstrap/dist/css/bootstrap.min.css bootstrap.css
cp @fontsource-variable/inter/files/inter-latin-wght-normal.woff2 "$lib/inter.woff2"
node -e '
	const all = require("./lucide-static/icon-nodes.json");
	const rows = process.argv.slice(1).map((name) => {
		if (!all[name]) throw new Error("no icon " + name);
		return JSON.stringify(name) + ": " + JSON.stringify(all[name]) + ",";
	});
	console.log("export default {\n" + rows.join("\n") + "\n};");
' $icons >"$lib/icons.js"

# The decoders consist of many modules, so they are joined into one.
.bin/esbuild --bundle --minify --format=esm --log-level=warning --legal-comments=none >"$lib/decoders.js" <<-EOF
	export { decode as decodeCBOR, Tag as CBORTag } from "cbor2";
	export { decode as decodeMessagePack } from "@msgpack/msgpack";
	export { default as protobuf } from "protobufjs";
EOF

# cbor2 and protobufjs bring the last two with them.
for package in $packages @cto.af/wtf8@ long@; do
	printf '===== %s =====\n\n' "${package%@}"
	cat "${package%@*}"/LICENSE*
	echo
done >"$lib/LICENSES.txt"
