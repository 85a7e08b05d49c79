#!/usr/bin/env bash
# Runs the measurements on the release build, one at a time, and prints their figures. No figure has
# a bound. A measurement fails only if it cannot finish, or if a message or a call fails a check.
#
#   scripts/measure.sh [--times N] [NAME...]
#
#   --times N   multiplies the rounds of each series of faults (2)
#   NAME        runs only the measurements whose names contain NAME, such as following
#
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
        -h | --help)
            usage scripts/measure.sh
            exit 0
            ;;
        -*) fail "unknown option $1 (see --help)" ;;
        *) names+=("$1") ;;
    esac
    shift
done

begin_run "${names[@]}"
chosen measurement >/dev/null || fail "no measurement has such a name: ${names[*]}"
run_measurements "$times"
finish
