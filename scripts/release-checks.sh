#!/usr/bin/env bash
# Runs the checks before a release, on the release build: the packages, compose, the Helm chart, the
# alerts, Apache's brokers, upgrades, fuzzing, long series and cargo-semver-checks. It repeats nothing
# of scripts/test.sh and scripts/drills.sh. No test gets a second try. Exit status 0 only if
# everything passed.
#
#   scripts/release-checks.sh [--program FILE]
#
#   --program FILE   checks this release build, instead of making one
#
# `scripts/drills.sh NAME` repeats one test. More: docs/internals/contributing.md.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
. scripts/lib/setup.sh
. scripts/lib/suite.sh
. scripts/lib/release.sh
. scripts/lib/runs.sh

# The checks run the program that the packages hold.
cargo_profile=packaged
program=''
case "$#:${1:-}" in
    0:) ;;
    2:--program)
        program=$(from_caller "$2")
        [[ -f "$program" && -x "$program" ]] || fail "--program needs an executable file, not '$2'"
        ;;
    1:-h | 1:--help)
        usage scripts/release-checks.sh
        exit 0
        ;;
    *) fail "unknown option $* (see --help)" ;;
esac

begin_run ''
part "build of cargo-semver-checks" setup_semver_checks || finish
if [ -n "$program" ]; then install -D "$program" "$work/release/ledgermq" || fail "$program cannot be copied"; fi
prepare_release_tests
start_idle_checks
run_release_tests ''
# The tests above upgrade from the first release and from the last one.
for commit in "${RELEASED_COMMITS[@]:1:${#RELEASED_COMMITS[@]}-2}"; do
    LEDGERMQ_RELEASED_BIN=$(release_program "$commit") part "upgrade from ${commit:0:8}" nextest --profile drills \
        --run-ignored only -E 'test(/^rolling_upgrade::(a_cluster_is_upgraded|each_program)_/)'
done
# scripts/drills.sh has run the first four seeds of this commit. These two meet the shipped program.
part "random test" scripts/random.sh --seeds 2 --first-seed $((LEDGERMQ_SIM_FIRST_SEED + 4))
part "rest of the idle checks" await_idle_checks
finish
