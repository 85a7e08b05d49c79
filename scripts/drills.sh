#!/usr/bin/env bash
# Runs the drills on a lightly optimised build: faults of the kernel, the network and processes, every
# planted bug, one fail-over for each set-up, and seeds of the random test. It also checks the links of
# the code's documentation. No drill gets a second try. Exit status 0 only if everything passed.
#
#   scripts/drills.sh [--times N] [NAME...]
#
#   --times N   multiplies the rounds of each series of faults (1)
#   NAME        runs only the tests whose names contain NAME, such as partitions or compose. A NAME
#               also finds the tests of scripts/release-checks.sh and scripts/measure.sh. Those get
#               the release build, and 2 as the default of --times
#
# --anew and --side-by-side have no effect: each run starts anew, and runs its drills side by side.
# More: docs/internals/contributing.md.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
. scripts/lib/setup.sh
. scripts/lib/suite.sh
. scripts/lib/release.sh
. scripts/lib/runs.sh

times='' names=()
while [ "$#" -gt 0 ]; do
    case "$1" in
        --times)
            need_count "$1" "${2:-}"
            times=$2
            shift
            ;;
        --anew | --side-by-side) ;;
        -h | --help)
            usage scripts/drills.sh
            exit 0
            ;;
        -*) fail "unknown option $1 (see --help)" ;;
        *) names+=("$1") ;;
    esac
    shift
done

begin_run "${names[@]}"
if [ "${#names[@]}" -eq 0 ]; then
    RUSTDOCFLAGS="-D warnings" part "documentation" cargo doc "${everything[@]}" --no-deps --document-private-items
    run_drills "$times"
    part "random test" scripts/random.sh --seeds 4
    part "random test with planted bugs" scripts/random.sh --planted
else
    { chosen drill || chosen release || chosen measurement; } >/dev/null || fail "no drill has such a name: ${names[*]}"
    if chosen drill >/dev/null; then run_drills "$times"; fi
    if chosen release >/dev/null; then prepare_release_tests && run_release_tests "$times"; fi
    if chosen measurement >/dev/null; then run_measurements "$times"; fi
fi
finish
