# Functions that build and run tests. The scripts source this file after scripts/lib/setup.sh.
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

# results WHAT LOG: see scripts/results.awk.
results() { awk -v show="$1" -f scripts/results.awk "$2"; }

parts=() passed=0 failed=0

# part NAME COMMAND...: runs the command, and records its duration and result.
part() {
    local name=$1 from=$SECONDS status=0
    shift
    printf '\n=== %s\n' "$name"
    "$@" 2>&1 | tee -i "$work/part" || status=1
    # Tests count one by one; a part without a test runner counts as one check.
    local ran=0 broke=0 counted
    counted=$(awk '
        /^     Summary .* tests? run: |^test result: / {
            for (i = 2; i <= NF; i++) { if ($i ~ /^passed/) p += $(i-1); if ($i ~ /^(failed|timed)/) f += $(i-1) }
        }
        END { print p + 0, f + 0 }' "$work/part")
    read -r ran broke <<<"$counted"
    if [ "$status" -ne 0 ] && [ "$broke" -eq 0 ]; then broke=1; fi
    if [ "$((ran + broke))" -eq 0 ]; then ran=1; fi
    passed=$((passed + ran))
    failed=$((failed + broke))
    parts+=("$(printf '%-34s %6d s   %s' "$name" $((SECONDS - from)) "$([ "$status" -eq 0 ] && echo ok || echo FAILED)")")
    return "$status"
}

# Prints the parts, and ends the script.
finish() {
    printf '\n'
    printf '%s\n' "${parts[@]}"
    printf '%-34s %6d s\n\n' "all of it" "$SECONDS"
    printf 'test: %d passed, %d failed\n' "$passed" "$failed"
    [ "$failed" -eq 0 ]
    exit
}

# Derives the first seed from the commit. Each commit meets new schedules, and a failed run fails
# again when it is repeated.
use_fresh_seeds() {
    local commit
    commit=$(git rev-parse HEAD 2>/dev/null) || commit=$(date +%s)
    export LEDGERMQ_SIM_FIRST_SEED="${LEDGERMQ_SIM_FIRST_SEED:-$((16#${commit:0:10}))}"
}

# need_count OPTION VALUE
need_count() { [[ "$2" =~ ^[1-9][0-9]{0,5}$ ]] || fail "$1 needs a number from 1 to 999999, not '$2'"; }
