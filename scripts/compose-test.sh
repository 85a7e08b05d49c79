#!/usr/bin/env bash
# Tests docker-compose.yml on a real container engine. The official Java client sends from the host
# and reads from inside the network. Meanwhile the script kills a leader's container. It then deletes
# another broker's volume, lets that broker join again, and opens the cluster to other machines with
# docker/public.yml. At the end, it upgrades clusters that `ledgermq admin birth` has created.
# Exit status 0 only if no acknowledged message is lost, and a public cluster serves only users.
#
#   scripts/compose-test.sh [--build]
#
#   --build   test only the README's `docker compose up`, in a clone of the last commit. The image's
#             build downloads packages, and compiles a release for about 20 minutes on two cores.
#
# The engine runs in private namespaces and ends with the script. No container, firewall rule or
# port of this machine is touched. No image is pulled: the program comes from LEDGERMQ_BIN, or is
# built on the host. The clusters of `admin birth` run the program LEDGERMQ_OLD_BIN, if that is set.
# The profile `haproxy` runs Debian's HAProxy.
#
# With --build, the clone has the settings of Git for Windows, and the engine has only the base images.
# The script makes them from Debian's packages and this machine's Rust and Python, so the official images
# are untested. scripts/release-checks.sh leaves this cold build out: run it by hand before a release.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/console.sh
. scripts/lib/containers.sh
. scripts/lib/first-build.sh

### Outside the namespaces: install, build, and create the namespaces.

if [ $# -eq 0 ]; then
    need_command curl curl
    setup_compose
    setup_servers haproxy
    find_program
    # Use the same build as tests/src/java.rs, so that the peers are built only once.
    peers="$CARGO_TARGET_DIR/debug/java-peers-5.5.1"
    # Under nextest the peers are built already, and other tests may be using them.
    if [ ! -d "$peers/classes" ] || { [ -z "${NEXTEST:-}" ] && [ -n "$(find tests/java -newer "$peers/classes" -type f)" ]; }; then
        say "building the Java client's programs"
        mvn --batch-mode --quiet --file tests/java/pom.xml -Dclient.version=5.5.1 "-Dpeers.build=$peers" process-classes
    fi
    run_inside "$peers"
elif [ "$*" = --build ]; then
    setup_first_build
    # The program comes from the new image. The descriptor keeps this machine's network for downloads.
    program=""
    run_inside --build 8</proc/self/ns/net
elif [ $# -ne 3 ]; then
    usage scripts/compose-test.sh
    [[ $1 == @(-h|--help) ]] || fail "unknown option $1"
    exit 0
fi

### Inside the namespaces, as their first process.

work=$1 program=$2 peers=$3
# COMPOSE_FILE overrides a `.env` that may lie in this folder.
export COMPOSE_FILE=docker-compose.yml COMPOSE_PROJECT_NAME=ledgermq

finish() {
    local status=$?
    trap - EXIT
    if [ "$status" -ne 0 ]; then
        compose ps >&2 || true
        compose logs --tail 15 >&2 || true
        tail -n 5 "$work/engine.log" >&2 || true
    fi
    delete_cluster || true
    kill "$engine" 2>/dev/null || true
    wait "$engine" || true
    exit "$status"
}

up() { compose up --detach --no-build "$@" >"$work/up.log" 2>&1 || { cat "$work/up.log"; fail "compose up failed"; }; }
delete_cluster() { quietly compose --profile drill --profile haproxy down --volumes --remove-orphans --timeout 0; }
container() { compose ps --quiet "$1"; }
is_healthy() { [ "$(docker inspect --format '{{.State.Health.Status}}' "$(container "$1")")" = healthy ]; }
healthy() {
    local service
    for service in "$@"; do until_done "$service to be well" is_healthy "$service"; done
}
# Prints the leaders, as clients outside the network see them.
leaders() { "$program" admin cluster --namesrv 127.0.0.1:9876 | awk '$4 == "leader" { print $2, $5 }'; }

# Runs the README's command as a newcomer does. The clone has the settings of Git for Windows.
first_start() {
    local from up
    unset COMPOSE_FILE COMPOSE_PROJECT_NAME
    git clone --quiet --config core.autocrlf=true . "$work/ledgermq"
    cd "$work/ledgermq"
    from=$SECONDS
    docker compose up 2>&1 | tee "$work/up.log" | sed -u '/^Attaching to/,$d' &
    up=$!
    # The build has no timeout, because its length depends on the machine.
    until grep -qs '^Attaching to' "$work/up.log"; do
        kill -0 "$up" 2>/dev/null || fail "docker compose up has ended before its containers started"
        sleep 1
    done
    healthy namesrv broker-1 broker-2 broker-3
    say "built and healthy after $((SECONDS - from)) s"
    [ "$(grep -c 'naming to .*ledgermq:console.* done' "$work/up.log")" -eq 1 ] || fail "the image was not exported exactly once"
    program="$work/program"
    docker cp "$(container namesrv):/usr/local/bin/ledgermq" "$program"
    docker cp "$(container namesrv):/usr/share/doc/ledgermq/THIRD-PARTY-NOTICES" "$work"
    sends_by_grpc 127.0.0.1:8081,127.0.0.1:8082,127.0.0.1:8083 ByGrpc --namesrv 127.0.0.1:9876
    compose run --rm -T drill --messages 30000 || fail "the drill is red"
}

if [ "$3" = --build ]; then
    start_building_engine /proc/self/fd/8
    trap finish EXIT
    first_start
    exit 0
fi

start_docker --iptables=true
trap finish EXIT
build_image "$program" ledgermq:console
size=$(docker image inspect --format '{{.Size}}' ledgermq:console)
say "image: $((size / 1000000)) MB"

started=$(date +%s%N)
up
healthy namesrv broker-1 broker-2 broker-3
say "up and healthy after $((($(date +%s%N) - started) / 1000000)) ms"
# Another node may lead for some seconds, until the preferred leader has caught up.
spread() { [ "$(leaders | awk '{ print $2 }' | tr '\n' ' ')" = "127.0.0.1:10911 127.0.0.1:11921 127.0.0.1:12931 " ]; }
until_done "each broker to lead one group, at an address for this host" spread
leaders
until_done "the web console" console_answers 200 http://127.0.0.1:9885
sends_by_grpc 127.0.0.1:8081,127.0.0.1:8082,127.0.0.1:8083 ByGrpc --namesrv 127.0.0.1:9876

# Runs the official client on the host until its standard input ends. It sends to the VIP ports, as
# clients up to 4.5.0 do.
java=$(dirname "$(dirname "$(readlink -f "$(command -v java)")")")
java_options=(-Xmx128m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Drocketmq.log.root=/tmp -cp "$peers/classes:$peers/lib/*")
mkfifo "$work/leash"
"$java/bin/java" "${java_options[@]}" io.ledgermq.peer.Produce --process host --namesrv 127.0.0.1:9876 --topic Orders \
    --group shop --mode sync --vip 1 --retries 2 --pause-ms 5 <"$work/leash" >"$work/sent.jsonl" 2>"$work/sent.err" &
producer=$!
exec 9>"$work/leash"
until_done "the first message from the host" grep -q '"type":"ok"' "$work/sent.jsonl"

say "running a drill inside the network, and killing a leader's container"
compose run --rm -T drill --messages 30000 --kill-by-hand >"$work/drill.out" 2>&1 9>&- &
drill=$!
asked() { grep -q '^kill broker-' "$work/drill.out" || ! kill -0 "$drill" 2>/dev/null; }
until_done "the drill to ask for a kill" asked
victim=$(sed -n 's/^kill \(broker-[0-9]\) now.*/\1/p' "$work/drill.out")
[ -n "$victim" ] || { cat "$work/drill.out"; fail "the drill has ended early"; }
docker kill "$(container "$victim")" >/dev/null
status=0
wait "$drill" || status=$?
grep -vE '^(Starting|Creating) | of 30,000$' "$work/drill.out"
[ "$status" -eq 0 ] || fail "the drill is red"
docker start "$(container "$victim")" >/dev/null
healthy "$victim"

exec 9>&-
wait "$producer" || { cat "$work/sent.err"; fail "the producer on the host failed"; }

# A planned stop: the node hands its leaderships over and exits. Its volume is then deleted. The
# other nodes still have its data, and it must not rejoin with an empty volume.
stopped="broker-1"
[ "$victim" = broker-1 ] && stopped="broker-2"
from=$SECONDS
compose stop "$stopped" 2>/dev/null
[ "$(docker inspect --format '{{.State.ExitCode}}' "$(container "$stopped")")" = 0 ] || fail "$stopped did not stop by itself"
say "$stopped stopped after $((SECONDS - from)) s; the leaders are now:"
leaders
[ "$(leaders | wc -l)" -eq 3 ] || fail "a group has no leader after a planned stop"
quietly compose rm --force "$stopped"
docker volume rm "ledgermq_node-${stopped#broker-}" >/dev/null
replace_lost() {
    until_done "a word on the lost volume" says "admin join" compose logs "$1"
    if is_healthy "$1"; then fail "$1 has rejoined although its volume is empty"; fi
    compose exec -T "$1" ledgermq admin join replace --config /node.toml
    healthy "$1"
    compose exec -T "$1" ledgermq admin health --all-members --wait 2m --namesrv namesrv:9876
}
up
replace_lost "$stopped"

# The official client inside the network, on the host's Java.
mounts=(--volume "$peers:$peers:ro")
for folder in /usr /lib /lib64 "$java" /etc/java-*; do
    [ ! -e "$folder" ] || mounts+=(--volume "$folder:$folder:ro")
done
docker run --rm --interactive --name reader --network ledgermq_default --tmpfs /tmp "${mounts[@]}" --entrypoint "$java/bin/java" \
    ledgermq:console "${java_options[@]}" io.ledgermq.peer.Consume --process inside --namesrv namesrv:9876 --topic Orders --group office \
    <>"$work/leash" >"$work/read.jsonl" 2>"$work/read.err" &
cat >"$work/missing.py" <<'END'
"""Prints how many messages were acknowledged, and how many of those were not read."""
import json, sys

def events(path):
    # The last line may be incomplete.
    return [json.loads(line) for line in open(path) if line.endswith("\n")]

sent = events(sys.argv[1])
ids = {event["op"]: event["id"] for event in sent if event["type"] == "invoke"}
acknowledged = {ids[event["op"]] for event in sent if event["type"] == "ok"}
read = {event["id"] for event in events(sys.argv[2]) if event["type"] == "deliver"}
print(len(acknowledged), len(acknowledged - read))
sys.exit(bool(acknowledged - read))
END
all_read() { python3 "$work/missing.py" "$work/sent.jsonl" "$work/read.jsonl" >"$work/count"; }
(until_done "everything that the host has sent" all_read) ||
    { cat "$work/count" "$work/read.err"; fail "BROKEN PROMISE: acknowledged messages were not read"; }
read -r acknowledged lost <"$work/count"
docker kill reader >/dev/null
say "sent by the Java client on the host and read by the one inside: $acknowledged acknowledged, $lost lost"

# The two lines of docker/public.yml, here as variables. The address exists only in this namespace.
say "opening the cluster to other machines"
export COMPOSE_FILE=docker-compose.yml:docker/public.yml LEDGERMQ_HOST=192.0.2.7
ip address add "$LEDGERMQ_HOST/32" dev lo
[ "$(compose --profile drill --profile admin config | grep -c '^ *build:')" -eq 1 ] ||
    fail "exactly one service must build the image, or the exports of its tag collide"
up
healthy namesrv broker-1 broker-2 broker-3
admin() { compose run --rm -T admin "$@"; }
shop=(--namesrv "$LEDGERMQ_HOST:9876" --user shop --password-file "$work/password" --tls-ca "$work/ca.pem")
create_shop() {
    echo password-of-shop | tee "$work/password" | admin user create shop --new-password-file /dev/stdin
    admin acl allow shop Pub,Sub Topic:Orders Group:TOOLS_CONSUMER
    docker cp "$(container namesrv):/nodes/secrets/tls/ca.pem" "$work/ca.pem"
}
serves_only_users() {
    says "username cannot be null" "$program" produce --namesrv "$LEDGERMQ_HOST:9876" --topic Orders hello ||
        fail "BROKEN PROMISE: a client without a user is not refused"
    "$program" produce "${shop[@]}" --topic Orders hello
}
create_shop
serves_only_users
say "at $LEDGERMQ_HOST a user sends over TLS, and a client without a user is refused"
console=("https://$LEDGERMQ_HOST:9885" --cacert "$work/ca.pem")
until_done "the web console to ask for a user" console_answers 401 "${console[@]}"
admin acl allow shop Get Cluster:DefaultCluster
until_done "the web console to serve a user" console_answers 200 "${console[@]}" --user shop:password-of-shop

# This client never polls its routes again, so only the stable addresses can lead it to a new leader.
build_haproxy_image
COMPOSE_PROFILES=haproxy up
until_done "the stable addresses to work" uses_stable_addresses admin
admin acl allow shop Pub Topic:Stable
admin topic create Stable --queues 1
"$java/bin/java" "${java_options[@]}" io.ledgermq.peer.Produce --process stable --namesrv "$LEDGERMQ_HOST:9876" \
    --topic Stable --group shop --mode ordered --keys 3 --poll-ms 3600000 --defaults 1 --pause-ms 20 \
    --user shop --password password-of-shop <"$work/leash" >"$work/stable.jsonl" 2>"$work/stable.err" &
producer=$!
exec 9>"$work/leash"
has_sent() { [ "$(grep -c '"type":"ok"' "$work/stable.jsonl")" -ge "$1" ]; }
until_done "sends through HAProxy" has_sent 30
docker pause "$(container broker-1)" >/dev/null
until_done "sends beside a frozen broker" has_sent $(($(grep -c '"type":"ok"' "$work/stable.jsonl") + 30))
docker unpause "$(container broker-1)" >/dev/null
exec 9>&-
wait "$producer" || { cat "$work/stable.err"; fail "the producer behind HAProxy failed"; }
say "with the profile haproxy, the Java client follows a new leader without a new route"
delete_cluster

# The last compose files with a service `birth`. Their volumes must survive a `git pull`.
old=$(git log -1 --format=%H --diff-filter=D -- docker/cluster.toml)
[ -n "$old" ] || fail "git does not know the former compose files: use a clone with its history"
mkdir "$work/old"
git archive "$old^" docker-compose.yml docker | tar --extract --directory "$work/old"
build_image "${LEDGERMQ_OLD_BIN:-$program}" ledgermq
old_cluster() { (cd "$work/old" && up && healthy namesrv broker-1 broker-2 broker-3 && "$@"); }

# has_old_messages OPTION...: checks that the upgraded cluster has the 1,000 messages of the old one.
has_old_messages() {
    local read
    read=$("$program" consume --topic Orders "$@" | awk '$NF ~ /^[0-9]+$/ { print $NF }' | sort -u | wc -l)
    [ "$read" -eq 1000 ] || fail "BROKEN PROMISE: the upgraded cluster has $read of 1,000 messages"
}

old_cluster create_shop
seq 1000 | "$program" produce "${shop[@]}" --topic Orders >/dev/null
says "already uses the secret" compose run --rm -T --no-deps secrets admin secrets /nodes/mark/empty --adopted /nodes/1/broker.toml ||
    fail "other secrets are drawn for a cluster that has some"
up --remove-orphans
healthy namesrv broker-1 broker-2 broker-3
has_old_messages "${shop[@]}"
serves_only_users
say "a public cluster of \`admin birth\` keeps its messages, users and CA"
delete_cluster

# This cluster has also lost a volume, before any node had a mark.
export COMPOSE_FILE=docker-compose.yml
old_cluster true
seq 1000 | "$program" produce --namesrv 127.0.0.1:9876 --topic Orders >/dev/null
quietly compose down --remove-orphans
docker volume rm ledgermq_node-3 >/dev/null
up
healthy namesrv broker-1 broker-2
replace_lost broker-3
has_old_messages --namesrv 127.0.0.1:9876
say "an open cluster of \`admin birth\` keeps its messages, and replaces a lost volume"
