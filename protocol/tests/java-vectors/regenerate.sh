#!/bin/sh
# Regenerates official-5.4.0.json and ours-read-by-java-5.4.0.json in protocol/tests/vectors.
#
# Needs Maven, Java 25, and Maven Central. Run it when the output of `official_vectors.rs`
# changes. Read the diff before you commit it: these files record what the official library writes
# and accepts.
set -eu
cd "$(dirname "$0")"
vectors=../vectors

LEDGERMQ_WRITE_VECTORS=1 cargo test --quiet -p ledgermq-protocol --test protocol ours_are_the_bytes_that_java_read
build=$(mktemp -d)
trap 'rm -rf "$build"' EXIT
mvn -q -f pom.xml dependency:build-classpath -Dmdep.outputFile="$build/classpath"
javac -d "$build/classes" -cp "$(cat "$build/classpath")" src/main/java/Vectors.java
java -cp "$build/classes:$(cat "$build/classpath")" Vectors \
    "$vectors/official-5.4.0.json" "$vectors/ours.json" "$vectors/ours-read-by-java-5.4.0.json"
