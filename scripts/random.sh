#!/usr/bin/env bash
# Runs the random test of a whole cluster, as root. Exit status 0 only if every seed is green.
#
#   scripts/random.sh [--seeds N] [--first-seed N]   runs seeds; each takes about five minutes
#   scripts/random.sh --replay FILE                  runs the schedule of a failed run again
#   scripts/random.sh --shorten FOLDER               leaves steps out of a failed run's schedule
#   scripts/random.sh --planted                      checks that the test finds planted bugs
#
#   --known-failures   puts in the combinations of tests/random/src/known.rs
#   --no-release       leaves out nodes of the last release, and so needs no build of it
#   --sites SHARE      the seeds with a second site: none, some (every fourth) or all
#   --plant BUG        turns one planted bug on
#   --jobs N           the number of seeds that run at the same time (2)
#   --print            prints the schedules, and runs nothing
#   --out FOLDER       the folder that keeps the failed runs
#
# The first seed comes from the commit. More: docs/internals/random-test.md.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
. scripts/lib/setup.sh
. scripts/lib/suite.sh
. scripts/lib/release.sh

needs_release=yes options=()
for option; do
    case "${options[*]: -1}" in
        --replay | --shorten | --out) option=$(from_caller "$option") ;;
    esac
    case "$option" in
        -h | --help)
            usage scripts/random.sh
            exit 0
            ;;
        --no-release) needs_release=no ;;
        --planted) needs_release=no options+=("$option") ;;
        *) options+=("$option") ;;
    esac
done

make_work_folder
use_fresh_seeds
# A script that names the program has built the tests too.
if [ -z "${LEDGERMQ_BIN:-}" ]; then
    setup_tests
    export LEDGERMQ_BIN="$work/ledgermq"
    build_program "$LEDGERMQ_BIN" || exit
fi
if [ "$needs_release" = yes ]; then
    release=$(release_program "$RELEASED_COMMIT") || exit
    options+=(--release "$release")
fi
"$CARGO_TARGET_DIR/debug/ledgermq-random" "${options[@]}"
