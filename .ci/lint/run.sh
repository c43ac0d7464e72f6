#!/usr/bin/env bash
# Lints the JavaScript files, Python files and shell scripts of the tree, except those in exempt.txt. It does not need git.
# BIOME, RUFF and SHELLCHECK hold the commands. A linter without a command is skipped, unless CI is set.
set -euo pipefail
cd "$(dirname "$0")/../.."

# Runs find with the given tests on the project's own files, which excludes build output, data and libraries.
find_sources() {
	find . \( -name .git -o -name node_modules -o -name .venv -o -name target -o -path ./bin -o -path ./dist \
		-o -path ./data -o -path './data[0-9]' -o -path ./protocols/admin/console/static/lib \) -prune -o -type f "$@"
}

# A script is known by its extension or by its first line.
find_scripts() {
	find_sources -name '*.sh' -print
	find_sources ! -name '*.*' -exec awk '/^#!.*[\/ ](ba|da)?sh( |$)/ { print FILENAME } { nextfile }' {} +
}

# lint NAME COMMAND OPTION... runs a linter on the files that standard input lists.
lint() {
	local name=$1 command file files=()
	read -ra command <<<"$2"
	shift 2
	while read -r file; do
		files+=("$file")
	done < <(sed 's|^\./||' | grep -vxFf .ci/lint/exempt.txt | sort)

	if [ ${#files[@]} -eq 0 ]; then
		return
	fi
	if [ ${#command[@]} -eq 0 ]; then
		echo "$name is not installed, so ${#files[@]} files were not checked; run make linters" >&2
		[ -z "${CI:-}" ]
		return
	fi
	"${command[@]}" "$@" "${files[@]}"
}

status=0
find_sources \( -name '*.js' -o -name '*.mjs' -o -name '*.cjs' \) -print |
	lint Biome "${BIOME:-}" lint --config-path=.ci/lint --error-on-warnings --diagnostic-level=warn || status=1
find_sources -name '*.py' -print | lint ruff "${RUFF:-}" check --quiet --no-cache --config .ci/lint/ruff.toml || status=1
find_scripts | lint ShellCheck "${SHELLCHECK:-}" || status=1
exit $status
