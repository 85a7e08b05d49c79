# Runs ignored tests. The reason of such a test starts with its run: drill, release or measurement.
# scripts/drills.sh, release-checks.sh and measure.sh source this file after scripts/lib/setup.sh,
# suite.sh and release.sh.
# shellcheck shell=bash
# shellcheck disable=SC2154 # scripts/lib/suite.sh sets $work and $everything.

# The caller's own RocksDB, if any. The set-up of the tests overwrites the variable.
given_rocksdb=${ROCKSDB_LIB_DIR:-}

# begin_run NAME...: builds the tests, and chooses the ignored tests whose names contain a NAME.
# Without a NAME, or with an empty one, it chooses all.
begin_run() {
    unset LEDGERMQ_SIM_PLANT LEDGERMQ_SIM_SEEDS LEDGERMQ_SCENARIO LEDGERMQ_RELEASED_BIN
    make_work_folder
    use_fresh_seeds
    setup_tests
    setup_servers nginx keepalived
    export LEDGERMQ_BIN="$work/ledgermq" LEDGERMQ_PLANTED_BIN="$work/ledgermq"
    part "build" build_tests "$LEDGERMQ_BIN" || finish
    ignored_tests >"$work/ignored" || fail "the tests cannot be listed: $(cat "$work/listing")"
    printf '%s\n' "$@" >"$work/names"
    part "programs on official clients" nextest --profile peers || finish
}

# Prints the run and the name of each ignored test. No list of cargo or nextest has the reasons. With
# --bench, a test executable runs no test, and prints each one with its reason.
ignored_tests() {
    cargo test "${everything[@]}" --tests -- --bench 2>"$work/listing" |
        sed -nE 's/^test ([^ ]+) .*ignored, ([a-z]+): .*/\2 \1/p'
}

# chosen RUN: prints the names of the chosen tests of this run. Fails if there is none.
chosen() { sed -n "s/^$1 //p" "$work/ignored" | grep -Ff "$work/names"; }

# Builds the program of the drills, with the planted bugs. Its servers are lightly optimised, because
# the drills would otherwise spend most of their time waiting for a processor.
build_for_drills() {
    build_lightly_optimised --all-features && cp "$CARGO_TARGET_DIR/debug/ledgermq" "$LEDGERMQ_BIN"
}

# Builds with cargo's profile $cargo_profile, or else with `release`.
build_release() (
    profile=${cargo_profile:-release}
    ROCKSDB_LIB_DIR=$given_rocksdb
    setup_build optimised
    cargo build --locked --profile "$profile" -p ledgermq && install -D -t "$work/release" "$CARGO_TARGET_DIR/$profile/ledgermq"
)

# Lets all further tests start the program as it is shipped: optimised, and without planted bugs.
use_release_build() {
    [ -e "$work/release/ledgermq" ] || part "release build" build_release || finish
    LEDGERMQ_BIN="$work/release/ledgermq"
}

# run_chosen RUN PROFILE ROUNDS: runs the chosen tests of this run once, and prints their table.
run_chosen() {
    local log="$CARGO_TARGET_DIR/drills/$1.log" filter status=0
    filter=$(chosen "$1" | sed 's/.*/test(=&)/' | paste -sd '|') || return
    mkdir -p "$(dirname "$log")"
    say "the output of the tests goes to $log"
    # Ctrl-C ends only nextest, so that the table shows the tests that have finished.
    trap : INT
    LEDGERMQ_DRILL_ROUNDS=$3 nextest --profile "$2" --run-ignored only -E "$filter" 2>&1 | tee -i "$log" |
        (trap '' INT && grep --line-buffered -E '^[ A-Z0-9]{12} \[|^     Summary|^error') || status=1
    printf '\n'
    results table "$log" || status=1
    return "$status"
}

# Builds the earlier releases, if a chosen test upgrades a cluster. The test would build one within
# its own time limit.
build_earlier_releases() {
    local commit
    [[ "$(chosen release)" == *_upgrade::* ]] || return 0
    for commit in "${RELEASED_COMMITS[@]}"; do release_program "$commit" || return; done
}

prepare_release_tests() {
    setup_compose
    use_release_build
    part "builds of earlier releases" build_earlier_releases || finish
}

# Starts scripts/lib/idle-checks.sh in the background, and takes its tests out of the chosen ones.
start_idle_checks() {
    local long_series=thousands_of_
    sed -i "/$long_series/d" "$work/ignored"
    setsid scripts/lib/idle-checks.sh "$long_series" "$work/idle-passed" >"$work/idle" 2>&1 &
    idle_pid=$!
    trap 'kill -- "-$idle_pid" 2>/dev/null; rm -rf "$work"' EXIT
}

# Prints the output of the idle checks until they end. Fails unless all have passed.
await_idle_checks() {
    tail --pid="$idle_pid" --lines=+1 --follow "$work/idle"
    [ -e "$work/idle-passed" ]
}

# The next three functions take the multiplier of rounds, which may be empty.

run_drills() {
    part "build for the drills" build_for_drills || finish
    part "drills" run_chosen drill drills "${1:-1}"
}

run_release_tests() {
    # The release build leaves room for more tests at once than the drills' build.
    NEXTEST_TEST_THREADS=6 part "tests before a release" run_chosen release drills "${1:-2}"
}

run_measurements() {
    use_release_build
    part "measurements" run_chosen measurement measurements "${1:-2}"
}
