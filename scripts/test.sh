#!/usr/bin/env bash
# Runs the checks for every change: lints, unit and property tests, the simulator, real processes
# with the official clients, one seed of the random test, and planted bugs. Installs what it needs
# first. Exit status 0 only if everything passed.
#
#   scripts/test.sh [--quick]                   everything; --quick skips tests that start processes
#   scripts/test.sh NAME...                     the tests whose names contain a NAME, with output
#   scripts/test.sh NAME --scenario SCENARIO    one scenario of a test whose scenarios share a cluster
#   scripts/test.sh --hunt N [NAME...]          N times under CPU load (default: the process tests)
#
#   --drills   with a NAME or --hunt: choose among the ignored tests of all runs instead
#
# LEDGERMQ_SIM_SEEDS is the number of simulation seeds (300), and LEDGERMQ_SIM_FIRST_SEED is the
# first one. More: docs/internals/contributing.md.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
. scripts/lib/setup.sh
. scripts/lib/suite.sh

quick=no drills=no hunts=0 names=()
unset LEDGERMQ_SIM_PLANT LEDGERMQ_SCENARIO LEDGERMQ_PLANTED_BIN LEDGERMQ_RECORD_INTERFACES
while [ "$#" -gt 0 ]; do
    case "$1" in
        --quick) quick=yes ;;
        --drills) drills=yes ;;
        --hunt)
            need_count "$1" "${2:-}"
            hunts=$2
            shift
            ;;
        --scenario)
            [ -n "${2:-}" ] || fail "--scenario needs a name"
            export LEDGERMQ_SCENARIO=$2
            shift
            ;;
        -h | --help)
            usage scripts/test.sh
            exit 0
            ;;
        -*) fail "unknown option $1 (see --help)" ;;
        *) names+=("$1") ;;
    esac
    shift
done
if [ "${#names[@]}" -eq 0 ]; then
    [ -z "${LEDGERMQ_SCENARIO:-}" ] || fail "--scenario needs the name of its test too, such as main_paths::go"
    [ "$drills" = no ] || [ "$hunts" -gt 0 ] || fail "--drills needs a NAME or --hunt; scripts/drills.sh runs the drills"
fi
[ "$quick" = no ] || [ "$((hunts + ${#names[@]}))" -eq 0 ] || fail "--quick goes with neither a NAME nor --hunt"

format() {
    cargo fmt --all --check && rustfmt --edition 2024 --check tests/grpc/rust/src/main.rs || return
    local unformatted
    unformatted=$(gofmt -l tests/go tests/grpc/go) || return
    [ -z "$unformatted" ] || { say "gofmt would change: $unformatted"; return 1; }
}

# A test file is compiled only if the main.rs in its folder declares it.
every_test_file_is_a_module() {
    local main file
    for main in {*,*/*}/tests/main.rs */tests/*/main.rs; do
        for file in "${main%main.rs}"*.rs; do
            [ "$file" = "$main" ] || grep -qx "mod $(basename "$file" .rs);" "$main" ||
                { say "$file is never run: add it to $main"; return 1; }
        done
    done
}

# The Python clients' packages have no type information, hence --ignore-missing-imports.
python_lints() {
    local typed=(tests/python tests/grpc/python scripts/{draw-texts,alerts-test,notices,bill-of-materials,lib/targets}.py)
    typed+=(scripts/{measure,clusters}.py scripts/measuring)
    typed+=(scripts/{compare,shapes,grpc-compare,java-failover}.py scripts/{console,migration,history}-bench.py)
    typed+=(scripts/manual)
    local ruff=(--no-cache --line-length 120 --target-version py315)
    # The image's build runs this script with the Python of Debian 12.
    ruff+=(--config 'per-file-target-version = { "scripts/notices.py" = "py311" }')
    setup_python_linters &&
        "$python_linters/bin/ruff" format "${ruff[@]}" --check "${typed[@]}" &&
        "$python_linters/bin/ruff" check "${ruff[@]}" --extend-select ANN "${typed[@]}" &&
        PYTHONPATH=$python_linters python3 -m mypy --strict --ignore-missing-imports --cache-dir "$CARGO_TARGET_DIR/mypy" "${typed[@]}"
}

lints() {
    every_test_file_is_a_module && shellcheck --external-sources .ci/run scripts/{,lib/}*.sh deploy/package/{start,debian/p*} && python_lints &&
        scripts/measure.py --check-page &&
        cc -std=gnu23 -fsyntax-only -Wall -Wextra -Werror tests/{compare,rocketmq-proxy,tests,tests/level_data}/*.c &&
        cargo clippy "${everything[@]}" --all-targets -- -D warnings
}

processes() {
    local status=0
    nextest --profile processes 2>&1 | tee "$work/processes" || status=1
    results second-tries "$work/processes" || status=1
    return "$status"
}

# repeat_errors LOG: prints the error of each failed try, for a reader who has only the output's end.
repeat_errors() {
    grep -E --no-group-separator -A1 '^ +(Error: |thread .* panicked at )' "$1" | cut -c1-500 | tail -n 20
}

whole_run() {
    parts+=("$(printf '%-34s %6d s   ok' "machine and tools" "$SECONDS")")
    part "format" format
    part "licences, bans, sources" cargo deny --log-level error check licenses bans sources
    part "build" build_tests "$LEDGERMQ_BIN" || finish
    part "lints" lints
    part "client against the release" scripts/client-api.sh --quick
    part "unit and property tests" nextest --profile units
    part "doctests" cargo test "${everything[@]}" --doc
    say "simulation seeds begin with $LEDGERMQ_SIM_FIRST_SEED"
    part "simulation and planted bugs" nextest --profile simulation
    if [ "$quick" = no ]; then
        part "programs on official clients" nextest --profile peers
        part "processes and official clients" processes
        # The drills try fresh seeds. A fixed one keeps an old, rare fault from failing an unrelated change.
        part "random test" scripts/random.sh --first-seed 3 --no-release
        repeat_errors "$work/processes"
    fi
    finish
}

# hunt OPTION...: repeats the tests that these nextest options select, without retries.
hunt() {
    local round status=0
    for _ in $(seq "$(nproc)"); do
        # The kernel kills the busy loops when this script ends, even after a crash.
        setpriv --pdeathsig KILL -- sh -c 'while :; do :; done' &
    done
    for round in $(seq "$hunts"); do
        printf '\n=== round %d of %d\n' "$round" "$hunts"
        nextest --retries 0 "$@" 2>&1 | tee -a "$work/hunt" || status=1
        grep -q '^ *Starting [1-9]' "$work/hunt" || return 1
    done
    printf '\n'
    results table "$work/hunt" | sed '$d'
    if [ "$status" -eq 0 ]; then say "hunt: every test passed $hunts times"; else say "hunt: FAILED, see above"; fi
    return "$status"
}

chosen_tests() {
    local choice=(--profile default)
    if [ "$drills" = yes ]; then
        choice=(--profile drills --run-ignored only)
    elif [ "${#names[@]}" -eq 0 ]; then
        choice=(--profile processes)
    fi
    if [ "$hunts" -gt 0 ]; then
        build_tests "$LEDGERMQ_BIN" && nextest --profile peers &&
            hunt "${choice[@]}" --success-output never "${names[@]}"
        return
    fi
    select_tests "${names[@]}" || return
    # Only the tests of this package start the program.
    if [[ " ${selected[*]} " == *" --package=ledgermq-tests "* ]]; then build_program "$LEDGERMQ_BIN" || return; fi
    nextest "${choice[@]}" --retries 0 --success-output immediate "${names[@]}"
}

make_work_folder
export LEDGERMQ_BIN="$work/ledgermq"
use_fresh_seeds
# Not run through `part`: it changes this shell's PATH, and exits if a tool is missing.
setup_tests
if [ "$drills" = yes ]; then setup_servers nginx keepalived; fi
if [ "$((hunts + ${#names[@]}))" -eq 0 ]; then whole_run; else chosen_tests; fi
