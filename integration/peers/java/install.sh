#!/bin/sh
# Usage: install.sh [PROJECT...]
# Downloads the dependencies of the Maven projects in this directory and compiles them. It writes
# each class path to PROJECT/target/classpath, where integration/support/harness reads it. Maven runs only
# after a change of pom.xml, because it takes much longer to start than javac.
set -eu
cd "$(dirname "$0")"

if ! command -v javac >/dev/null 2>&1 || ! command -v mvn >/dev/null 2>&1; then
	echo "java: install JDK 25 and Maven 3.10, or later versions" >&2
	exit 1
fi

export MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC ${MAVEN_OPTS:-}"
for project; do
	dir=$PWD/$project
	target=$dir/target
	if [ ! -f "$target/dependencies" ] || [ -n "$(find "$dir/pom.xml" -newer "$target/dependencies")" ]; then
		rm -rf "$target"
		mvn -B -q -f "$dir/pom.xml" org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath \
			-Dmdep.outputFile="$target/dependencies" >&2
	fi
	if [ -d "$dir/src" ] && { [ ! -f "$target/classpath" ] || [ -n "$(find "$dir/src" -newer "$target/classpath")" ]; }; then
		rm -rf "$target/classes" "$target/classpath"
		find "$dir/src" -name '*.java' -exec javac -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC --release 25 -proc:none -parameters \
			-cp "$(cat "$target/dependencies")" -d "$target/classes" {} +
	fi
	echo "$target/classes:$dir/src/main/resources:$(cat "$target/dependencies")" >"$target/classpath"
done
