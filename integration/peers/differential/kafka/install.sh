#!/bin/sh
# Prints the directory whose libs/ holds the jars of Apache Kafka: KAFKA_PREFIX if it is set,
# otherwise one in the user's cache directory, which is installed on first use.
set -eu

pom=$(dirname "$0")/pom.xml
version=$(sed -n 's|.*<kafka.version>\(.*\)</kafka.version>.*|\1|p' "$pom")
prefix=${KAFKA_PREFIX:-${XDG_CACHE_HOME:-$HOME/.cache}/trivium/kafka-$version}

if [ -z "${KAFKA_PREFIX:-}" ] && ! cmp -s "$pom" "$prefix/pom.xml"; then
	if ! sh "$(dirname "$0")/../../java/install.sh" >&2; then # without arguments, it only checks for Java and Maven
		echo "cannot install Kafka: install JDK 25 and Maven 3.10, or set KAFKA_PREFIX to an unpacked release of Kafka $version" >&2
		exit 1
	fi
	rm -rf "$prefix"
	MAVEN_OPTS="${MAVEN_OPTS:-} -XX:TieredStopAtLevel=1" mvn -q -B -f "$pom" dependency:copy-dependencies \
		-DincludeScope=runtime -DoutputDirectory="$prefix/libs" >&2
	cp "$pom" "$prefix/pom.xml"
fi
cd "$prefix" && pwd
