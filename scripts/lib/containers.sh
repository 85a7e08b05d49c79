# The parts that scripts/compose-test.sh and scripts/helm-test.sh share. Each of those scripts runs
# twice: outside it installs and builds, and inside private namespaces it tests.
# shellcheck shell=bash

. scripts/lib/setup.sh

# Timeout of every wait, in seconds.
patience=180

# until_done WHAT COMMAND...: waits until the command succeeds.
until_done() {
    local what=$1 deadline=$((SECONDS + patience))
    shift
    until "$@"; do
        [ "$SECONDS" -lt "$deadline" ] || fail "timed out after $patience s waiting for $what"
        sleep 0.5
    done
}

quietly() { "$@" >/dev/null 2>&1; }

# says PATTERN COMMAND...: whether the command prints a matching line, even if the command fails.
says() {
    local words
    words=$("${@:2}" 2>&1) || true
    grep -qE -- "$1" <<<"$words"
}

# Sets $program to LEDGERMQ_BIN, or else builds the program.
find_program() {
    program="${LEDGERMQ_BIN:-}"
    [ -z "$program" ] || return 0
    setup_build quick
    cargo build --locked --workspace --bin ledgermq
    program="$CARGO_TARGET_DIR/debug/ledgermq"
}

# run_inside ARGUMENT...: runs the calling script again in new namespaces, and exits with its status.
# The script gets a new work folder, the program, and the arguments.
run_inside() {
    mkdir -p "$CARGO_TARGET_DIR/tmp"
    work=$(mktemp -d "$CARGO_TARGET_DIR/tmp/containers.XXXXXX")
    inside=""
    # All processes of a PID namespace end with its first process.
    trap '[ -z "$inside" ] || kill -KILL "$inside" 2>/dev/null || true; wait; rm -rf "$work"' EXIT
    trap 'exit 130' INT
    trap 'exit 143' TERM
    local status=0
    unshare --net --mount --uts --pid --fork --kill-child --mount-proc "scripts/${0##*/}" "$work" "$program" "$@" &
    inside=$!
    wait "$inside" || status=$?
    inside=""
    exit "$status"
}

# start_docker OPTION...: starts a Docker engine in the work folder, and sets $engine to its process.
start_docker() {
    export DOCKER_HOST="unix://$work/engine.sock" DOCKER_BUILDKIT=0
    # The engine must neither use nor disturb the sockets of another engine on this machine.
    mount -t tmpfs tmpfs /run
    ip link set lo up
    dockerd --data-root "$work/engine" --host "$DOCKER_HOST" "$@" >"$work/engine.log" 2>&1 &
    # shellcheck disable=SC2034 # The calling script stops the engine.
    engine=$!
    until_done "the engine" quietly docker version
}

compose() {
    if docker compose version >/dev/null 2>&1; then docker compose "$@"; else docker-compose "$@"; fi
}

# build_image PROGRAM TAG
build_image() {
    docker/files.sh "$1" "$work/image"
    docker build --quiet --target given --tag "$2" --file Dockerfile "$work/image" >"$work/build.log" 2>&1 ||
        { cat "$work/build.log"; fail "the image cannot be built"; }
}

# Builds a stand-in for the image haproxy:2.6 from this machine's HAProxy, so that nothing is pulled.
build_haproxy_image() {
    local root="$work/haproxy-image" haproxy library
    haproxy=$(command -v haproxy)
    install -D "$haproxy" "$root/usr/local/sbin/haproxy"
    # The image's loader searches only the system's folders, and no folder of a newer compiler.
    for library in $(LD_LIBRARY_PATH="/lib/$(uname -m)-linux-gnu" ldd "$haproxy" | grep -o '/[^ ]*'); do
        install -D "$library" "$root$library"
    done
    tar --create --directory "$root" . |
        docker import --change 'ENV PATH=/usr/local/sbin' --change 'USER 99' - haproxy:2.6 >/dev/null
}

# uses_stable_addresses ADMIN...: whether the routes have the stable addresses of all three groups.
uses_stable_addresses() { [ "$("$@" stable-address | grep -c 'in use')" -eq 3 ]; }

# sends_by_grpc ENDPOINTS TOPIC OPTION...: sends over gRPC, and reads the messages back. The options
# name the cluster and the user.
sends_by_grpc() {
    local endpoints=$1 topic=$2 read
    shift 2
    "$program" bench produce "--grpc=$endpoints" --topic "$topic" --count 100 --warm-up 0 --in-flight 4 --size 64 \
        --no-limits "$@" >"$work/grpc.out" 2>&1 || { cat "$work/grpc.out"; fail "the sends over gRPC failed"; }
    read=$("$program" consume --topic "$topic" "$@" | wc -l)
    [ "$read" -ge 100 ] || fail "BROKEN PROMISE: only $read of 100 messages sent over gRPC were read"
    say "100 messages were sent over gRPC to $endpoints, and read back"
}
