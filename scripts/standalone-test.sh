#!/usr/bin/env bash
# Tests docs/standalone.md on a real container engine: its Java class with the Testcontainers
# library, its `docker run` with a volume, and its compose file. Exit status 0 only if all work.
#
#   scripts/standalone-test.sh
#
# The engine runs in private namespaces, and pulls no image. The program comes from LEDGERMQ_BIN, or
# is built on the host.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/containers.sh

# block LANGUAGE: prints the manual's code block in that language.
block() { sed -n "/^\`\`\`$1\$/,/^\`\`\`\$/p" docs/standalone.md | sed '1d; $d'; }

### Outside the namespaces: install, build, and create the namespaces.

if [ $# -eq 0 ]; then
    setup_compose
    find_program
    jars="$CARGO_TARGET_DIR/debug/testcontainers-$(cksum <tests/testcontainers/pom.xml | cut -d ' ' -f 1)"
    mvn --batch-mode --quiet --file tests/testcontainers/pom.xml "-DoutputDirectory=$jars" \
        "-Dmdep.markersDirectory=$jars" org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies
    run_inside "$jars"
elif [ $# -ne 3 ]; then
    usage scripts/standalone-test.sh
    [[ $1 == @(-h|--help) ]] || fail "unknown option $1"
    exit 0
fi

### Inside the namespaces, as their first process.

work=$1 program=$2 jars=$3
# shellcheck disable=SC2119 # The engine needs no option.
start_docker
trap 'docker ps --all --quiet | xargs --no-run-if-empty docker rm --force >/dev/null; kill "$engine"; wait' EXIT
build_image "$program" ledgermq

{
    printf 'import %s;\n' com.github.dockerjava.api.command.InspectContainerResponse java.util.List \
        org.rnorth.ducttape.unreliables.Unreliables org.testcontainers.containers.GenericContainer \
        org.testcontainers.containers.wait.strategy.Wait
    block java
} >"$work/LedgerMq.java"
javac -Xlint:all,-path,-try -proc:none -Werror -cp "$jars/*" -d "$work/classes" "$work/LedgerMq.java" tests/testcontainers/Trial.java
# Ryuk, the start-up checks and the search for the engine's host would pull images.
TESTCONTAINERS_RYUK_DISABLED=true TESTCONTAINERS_CHECKS_DISABLE=true TESTCONTAINERS_HOST_OVERRIDE=127.0.0.1 \
    java -XX:TieredStopAtLevel=1 "-Duser.home=$work" -cp "$work/classes:$jars/*" Trial 2>"$work/trial.log" ||
    { tail -n 60 "$work/trial.log"; fail "the manual's Java class does not work"; }

is_ready() { says "LedgerMQ is ready" docker logs "$1"; }
read -ra run < <(grep '^docker run' docs/standalone.md)
for body in first second; do
    container=$(docker run --detach -v mq:/nodes/standalone "${run[@]:2}")
    until_done "the broker" is_ready "$container"
    says "no users" docker logs "$container" || fail "the broker does not say that it is open"
    quietly "$program" produce --topic Orders "$body"
    read=$("$program" consume --topic Orders)
    says "all is well" docker exec "$container" ledgermq admin health -n 127.0.0.1:19876 || fail "the broker is not well"
    quietly docker stop "$container"
done
[[ $read == *first* && $read == *second* ]] || fail "BROKEN PROMISE: a new container on the volume has only: $read"
say "a volume keeps the messages"

block yaml >"$work/compose.yml"
compose --project-name swap --file "$work/compose.yml" up --detach >"$work/up.log" 2>&1 || { cat "$work/up.log"; fail "compose up failed"; }
until_done "the broker of the compose file" is_ready "$(docker ps --quiet --filter name=swap)"
in_network() { docker run --rm --network swap_default ledgermq "$@" --topic Orders --namesrv namesrv:9876; }
quietly in_network produce swapped
says swapped in_network consume || fail "a client in the compose network does not get its message"
say "the compose file serves its network"
