#!/usr/bin/env bash
# Builds LedgerMQ and verifies a failover. The script starts a local cluster with one name server,
# three brokers and three groups. It sends ordered messages, kills brokers with `kill -9`, reads
# everything back, and prints one table. Exit status 0 only if no acknowledged message was lost or
# reordered.
#
#   scripts/quickstart.sh [--groups N] [--messages N] [--dir DIR] [--base-port P] [--secure] [--keep]
#                         [--grpc] [--drill KIND] [--plant BUG]
#
#   --groups N     number of Raft groups (3)
#   --messages N   messages to send (200000)
#   --dir DIR      folder of the cluster (a new one in $TMPDIR)
#   --base-port P  first of the 100 ports that may be used (9876)
#   --secure       use users and rights, and require TLS on every port
#   --keep         leave the cluster running afterwards, and say how to reach it
#   --grpc         send and tail the drill's ordered messages over gRPC instead of Remoting
#   --drill KIND   run this drill instead, with one fault (`ledgermq drill --help` lists them)
#   --plant BUG    run brokers with a planted bug, for example early-ack: the drill must then fail
#
# LEDGERMQ_BIN names an existing program, and skips the build. For --plant, that program needs the
# feature planted-bugs.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/setup.sh

groups=3 messages=200000 dir="" base_port=9876 secure=no keep=no drill=failover plant="" protocol=()
while [ $# -gt 0 ]; do
    case "$1" in
        --groups | --messages | --dir | --base-port | --drill | --plant)
            [ $# -ge 2 ] || fail "$1 needs a value"
            case "$1" in
                --groups) groups=$2 ;;
                --messages) messages=$2 ;;
                --dir) dir=$2 ;;
                --base-port) base_port=$2 ;;
                --drill) drill=$2 ;;
                --plant) plant=$2 ;;
            esac
            shift 2
            ;;
        --secure)
            secure=yes
            shift
            ;;
        --grpc)
            protocol=(--grpc)
            shift
            ;;
        --keep)
            keep=yes
            shift
            ;;
        -h | --help)
            usage scripts/quickstart.sh
            exit 0
            ;;
        *) fail "unknown option $1 (see --help)" ;;
    esac
done

started=$SECONDS
features=() dev_options=(--groups "$groups") built="${LEDGERMQ_BIN:-}"
if [ -n "$plant" ]; then
    features=(--features ledgermq/planted-bugs)
    dev_options+=(--plant "$plant")
fi
[ "$secure" = no ] || dev_options+=(--secure --require-tls)
if [ -z "$built" ]; then
    setup_build quick
    say "building (the first time about ten minutes on two cores)"
    cargo build --locked --workspace --bin ledgermq "${features[@]}"
    say "built after $((SECONDS - started)) s; this build is hardly optimised, docs/performance.md says how to measure speed"
    built="$CARGO_TARGET_DIR/debug/ledgermq"
fi
own_dir=no
if [ -z "$dir" ]; then
    own_dir=yes
    parent="${TMPDIR:-/tmp}"
    # Avoid a file system in memory, where fsync makes nothing durable.
    [ "$(stat -f -c %T "$parent" 2>/dev/null)" = tmpfs ] && parent="$HOME/.cache/ledgermq"
    mkdir -p "$parent"
    dir=$(mktemp -d "$parent/ledgermq-quickstart.XXXXXX")
fi
mkdir -p "$dir"
dir=$(cd "$dir" && pwd)
say "data, logs and the clients' history are in $dir"
# Run a copy, so that a concurrent build cannot replace the program during the drill.
ledgermq="$dir/ledgermq"
cp "$built" "$ledgermq"
"$ledgermq" --version

dev_pid=""
stop_cluster() {
    if [ -n "$dev_pid" ] && kill -TERM "$dev_pid" 2>/dev/null; then
        wait "$dev_pid" 2>/dev/null || true
    fi
    dev_pid=""
}
trap stop_cluster EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# With --keep the cluster gets its own process group, so that it survives Ctrl-C in this shell.
if [ "$keep" = yes ]; then
    setsid "$ledgermq" dev --dir "$dir" --base-port "$base_port" "${dev_options[@]}" </dev/null >"$dir/dev.log" 2>&1 &
else
    "$ledgermq" dev --dir "$dir" --base-port "$base_port" "${dev_options[@]}" </dev/null >"$dir/dev.log" 2>&1 &
fi
dev_pid=$!
for _ in $(seq 1 600); do
    [ -s "$dir/cluster.json" ] && break
    kill -0 "$dev_pid" 2>/dev/null || {
        cat "$dir/dev.log" >&2
        dev_pid=""
        fail "the cluster did not start"
    }
    sleep 0.1
done
[ -s "$dir/cluster.json" ] || fail "the cluster has no leader after 60 s; see $dir/dev.log"
cat "$dir/dev.log"

# Sends one message as the user orders: send_as_orders TOPIC
send_as_orders() {
    "$ledgermq" produce --namesrv "127.0.0.1:$base_port" --tls-ca "$dir/tls/ca.pem" \
        --user orders --password-file "$dir/orders-password" --topic "$1" hello
}

# Fails unless the command is refused with this reason: expect_refusal WHAT REASON COMMAND...
expect_refusal() {
    local what=$1 reason=$2 words
    shift 2
    words=$("$@" 2>&1) && fail "BROKEN PROMISE: $what was served"
    [[ $words == *"$reason"* ]] || fail "$what failed for another reason: $words"
    say "refused: $what"
}

check_rights() {
    send_as_orders Orders >/dev/null || fail "the user orders cannot send to Orders"
    say "served: the user orders sends to Orders"
    expect_refusal "the user orders sends to Payments" "has no permission" send_as_orders Payments
    expect_refusal "a client without a user" "username cannot be null" \
        "$ledgermq" produce --namesrv "127.0.0.1:$base_port" --tls-ca "$dir/tls/ca.pem" --topic Orders hello
}

if [ "$secure" = yes ]; then
    # The caller's own login would replace the logins below.
    unset "${!LEDGERMQ_TLS@}" LEDGERMQ_USER LEDGERMQ_PASSWORD LEDGERMQ_CREDENTIALS
    admin=("$ledgermq" admin --namesrv "127.0.0.1:$base_port" --credentials "$dir/credentials.toml")
    (umask 077 && head -c 18 /dev/urandom | base64 >"$dir/orders-password")
    "${admin[@]}" user create orders --new-password-file "$dir/orders-password"
    "${admin[@]}" acl allow orders Pub Topic:Orders
    check_rights
fi

status=0
if [ "$drill" = failover ]; then
    "$ledgermq" drill failover --dir "$dir" --messages "$messages" "${protocol[@]}" || status=$?
else
    "$ledgermq" drill "$drill" --dir "$dir" --repeat 1 "${protocol[@]}" || status=$?
fi

# The drill has killed leaders. Their successors must know the same users and rights.
[ "$secure" = no ] || [ "$status" -ne 0 ] || check_rights

if [ "$keep" = yes ] && [ "$secure" = yes ]; then
    cat <<END

The cluster goes on. Stop it with:  kill $dev_pid
It requires a user and TLS. docs/teams.md and docs/tls.md show the settings of each client. From a shell:
    export NAMESRV_ADDR=127.0.0.1:$base_port LEDGERMQ_CREDENTIALS=$dir/credentials.toml
    $ledgermq produce --topic MyTopic hello
    $ledgermq consume --topic MyTopic
    $ledgermq admin user list
END
    dev_pid=""
elif [ "$keep" = yes ]; then
    cat <<END

The cluster goes on. Stop it with:  kill $dev_pid
Its name server is 127.0.0.1:$base_port, for example for the official Java client (org.apache.rocketmq:rocketmq-client):
    DefaultMQProducer producer = new DefaultMQProducer("my-group");
    producer.setNamesrvAddr("127.0.0.1:$base_port");
    producer.start();
    producer.send(new Message("MyTopic", "hello".getBytes()));
From a shell:
    $ledgermq produce --namesrv 127.0.0.1:$base_port --topic MyTopic hello
    $ledgermq consume --namesrv 127.0.0.1:$base_port --topic MyTopic
    $ledgermq admin cluster --namesrv 127.0.0.1:$base_port
END
    dev_pid=""
else
    stop_cluster
    if [ "$status" -eq 0 ] && [ "$own_dir" = yes ]; then
        rm -rf "$dir"
        say "the folder is removed (--dir or --keep would keep it)"
    else
        say "the data, logs and history of this run stay in $dir"
    fi
fi
if [ "$keep" = yes ] && [ -f "$dir/cluster.json" ]; then
    # The key has no address if the console has not started.
    console=$(sed -n 's/^ *"console": "\(.*\)",\{0,1\}$/\1/p' "$dir/cluster.json")
    [ -z "$console" ] || say "Its web console is $console"
    [ -z "$console" ] || [ "$secure" = no ] ||
        say "    The login is in $dir/credentials.toml. The certificate's CA is $dir/tls/ca.pem."
fi
say "quickstart took $((SECONDS - started)) s"
exit "$status"
