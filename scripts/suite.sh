# How scripts/test.sh, drills.sh and sim.sh build and run tests. Sourced by them, after scripts/setup.sh.
# shellcheck shell=bash

# scripts/results.awk reads the output.
export CARGO_TERM_COLOR=never

# One choice of packages and features for every command: cargo would build another choice anew. So the tests run on a build that
# has the planted bugs. A bug does nothing until a test chooses it.
everything=(--locked --workspace --all-features)

# A folder that goes with the script, in $work.
make_work_folder() {
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    trap 'exit 130' INT
    trap 'exit 143' TERM
}

# build_tests FILE: builds the tests, and copies the program to FILE. A build beside the tests must not change their program.
build_tests() {
    cargo build "${everything[@]}" --bins --examples --tests && cp "$CARGO_TARGET_DIR/debug/ledgermq" "$1"
}

nextest() { cargo nextest run "${everything[@]}" "$@"; }

# results WHAT LOG [ONLY]: see scripts/results.awk.
results() { awk -v show="$1" -v only="${3:-}" -f scripts/results.awk "$2"; }

# Each commit has seeds of its own. So the simulator meets new schedules, and repeating a red run does not turn it green.
use_fresh_seeds() {
    local commit
    commit=$(git rev-parse HEAD 2>/dev/null) || commit=$(date +%s)
    export LEDGERMQ_SIM_FIRST_SEED="${LEDGERMQ_SIM_FIRST_SEED:-$((16#${commit:0:10}))}"
}

# need_count OPTION VALUE
need_count() { [[ "$2" =~ ^[1-9][0-9]{0,5}$ ]] || fail "$1 needs a number from 1 to 999999, not '$2'"; }
