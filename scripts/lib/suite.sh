# Functions that build and run tests. scripts/test.sh, drills.sh and sim.sh source this file after
# scripts/lib/setup.sh.
# shellcheck shell=bash

# scripts/results.awk reads the output.
export CARGO_TERM_COLOR=never

# Every command uses the same packages and features, because any other choice causes a rebuild. The
# tests therefore run with the planted bugs compiled in. A bug does nothing until a test selects it.
everything=(--locked --workspace --all-features)

# The test executables that `nextest` builds and runs.
selected=("${everything[@]}")

# select_tests NAME...: selects only the executables that can hold a test with such a name. The
# package ledgermq turns on the features of the whole workspace, so no dependency is rebuilt.
select_tests() {
    local options
    options=$(python3 scripts/lib/targets.py "$@") || return
    mapfile -t selected <<<"$options"
    selected+=(--locked --all-features --package=ledgermq)
}

# Creates the temporary folder $work, which is deleted when the script exits.
make_work_folder() {
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    trap 'exit 130' INT
    trap 'exit 143' TERM
}

# build_program FILE [OPTION...]: builds the program and the examples, and copies the program to
# FILE. A concurrent build then cannot replace the program under test.
build_program() {
    cargo build "${everything[@]}" --bins --examples "${@:2}" && cp "$CARGO_TARGET_DIR/debug/ledgermq" "$1"
}

# build_tests FILE: builds all tests too.
build_tests() { build_program "$1" --tests; }

nextest() { cargo nextest run "${selected[@]}" "$@" ${LEDGERMQ_TEST_NO_SEAWEEDFS:+-- --skip seaweedfs}; }

# results WHAT LOG [ONLY]: see scripts/results.awk.
results() { awk -v show="$1" -v only="${3:-}" -f scripts/results.awk "$2"; }

# Derives the first seed from the commit. Each commit meets new schedules, and a failed run fails
# again when it is repeated.
use_fresh_seeds() {
    local commit
    commit=$(git rev-parse HEAD 2>/dev/null) || commit=$(date +%s)
    export LEDGERMQ_SIM_FIRST_SEED="${LEDGERMQ_SIM_FIRST_SEED:-$((16#${commit:0:10}))}"
}

# need_count OPTION VALUE
need_count() { [[ "$2" =~ ^[1-9][0-9]{0,5}$ ]] || fail "$1 needs a number from 1 to 999999, not '$2'"; }
