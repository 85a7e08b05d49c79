#!/usr/bin/env bash
# Runs the drills: long series of faults, rare combinations, benchmarks, every planted bug, fuzzing
# and the compose cluster. Prints one table. Exit status 0 only if every drill ran and passed.
#
#   scripts/drills.sh [--times N] [--anew] [--side-by-side] [NAME...]
#
#   --times N        multiplies the rounds of each series of faults (2)
#   --anew           forgets the results of earlier runs
#   --side-by-side   first tries as many drills at once as the machine carries, and then repeats the
#                    failed ones as usual. The times of such a run are no measurements
#   NAME             runs only drills whose name contains NAME, such as partitions or compose
#
# After the builds and the tries side by side, a run ends within 100 minutes. The same command continues
# an interrupted run: it skips the drills that have passed with the same sources and the same options.
# More: docs/internals/contributing.md.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
. scripts/lib/setup.sh
. scripts/lib/suite.sh
. scripts/lib/release.sh

times=2 anew=no side_by_side=no names=()
while [ "$#" -gt 0 ]; do
    case "$1" in
        --times)
            need_count "$1" "${2:-}"
            times=$2
            shift
            ;;
        --anew) anew=yes ;;
        --side-by-side) side_by_side=yes ;;
        -h | --help)
            usage scripts/drills.sh
            exit 0
            ;;
        -*) fail "unknown option $1 (see --help)" ;;
        *) names+=("$1") ;;
    esac
    shift
done

# Prints a digest of all files of the project except the manual.
digest_of_sources() {
    git ls-files -z --cached --others --exclude-standard -- . ':!*.md' ':!docs' | sort -zu |
        { xargs -0 sha256sum 2>/dev/null || true; } | sha256sum | cut -c 1-16
}

# Prints the selected drills that have not passed yet, each as executable and name.
left() { grep -vxFf <(results passed "$log") "$work/chosen"; }

# Each drill gets a nextest of its own. The two files spare each one its calls of cargo.
try_side_by_side() {
    cargo metadata --locked --all-features --format-version 1 >"$work/cargo.json" &&
        cargo nextest list "${everything[@]}" --list-type binaries-only --message-format json >"$work/binaries.json" || return
    local built=(--cargo-metadata "$work/cargo.json" --binaries-metadata "$work/binaries.json")
    cargo nextest list "${built[@]}" --profile side-by-side --run-ignored only --message-format oneline \
        ${LEDGERMQ_TEST_NO_SEAWEEDFS:+-- --skip seaweedfs} >"$work/tolerant" || return
    python3 scripts/lib/side_by_side.py "$log" "${built[@]}" < <(left | grep -xFf "$work/tolerant")
}

unset LEDGERMQ_SIM_PLANT LEDGERMQ_SIM_SEEDS LEDGERMQ_SCENARIO LEDGERMQ_RELEASED_BIN LEDGERMQ_TEST_SIDE_BY_SIDE
make_work_folder
use_fresh_seeds
# The release build needs the optimised RocksDB. The tests then use that one too.
setup_build optimised
setup_tests
setup_compose
need_command curl curl
setup_servers nginx keepalived
digest=$(digest_of_sources) || fail "git cannot list the sources: run the drills in a clone"
log="$CARGO_TARGET_DIR/drills/$digest-times-$times.log"
# A run that measures must not show the times of a crowded machine.
if [ "$side_by_side" = yes ]; then log=${log%.log}-side-by-side.log; fi
mkdir -p "$(dirname "$log")"
if [ "$anew" = yes ]; then rm -f "$log"; fi
touch "$log"

export LEDGERMQ_DRILL_ROUNDS=$times LEDGERMQ_BIN="$work/ledgermq" LEDGERMQ_PLANTED_BIN="$work/ledgermq-planted"
# The drills run the program as it is shipped. The tests' build is too slow to carry a real load.
cargo build --locked --release -p ledgermq && cp "$CARGO_TARGET_DIR/release/ledgermq" "$LEDGERMQ_BIN" || exit
build_tests "$LEDGERMQ_PLANTED_BIN" && nextest --profile peers || exit
cargo nextest list "${everything[@]}" --run-ignored only --message-format oneline "${names[@]}" >"$work/chosen" || exit
[ -s "$work/chosen" ] || fail "no drill has such a name: ${names[*]}"

say "$(left | wc -l) of $(wc -l <"$work/chosen") drills are left; their output goes to $log"
# Build the released programs now. A drill would have to build them within its own time limit.
if [[ "$(left)" == *rolling_upgrade::* ]]; then release_program "$RELEASED_COMMIT" >/dev/null || exit; fi
if [[ "$(left)" == *grpc_upgrade::* ]]; then release_program "${RELEASED_COMMITS[0]}" >/dev/null || exit; fi
if [ "$side_by_side" = yes ]; then try_side_by_side || exit; fi
filter=$(left | awk '{ printf "%s(binary_id(=%s) & test(=%s))", (NR > 1 ? " | " : ""), $1, $2 }')
if [ -n "$filter" ]; then
    nextest --profile drills --run-ignored only -E "$filter" 2>&1 | tee -i -a "$log" |
        (trap '' INT && grep --line-buffered -E '^[ A-Z0-9]{12} \[|^error')
fi

printf '\n'
status=0
results second-tries "$log" "$work/chosen"
results table "$log" "$work/chosen" || status=1
if left >"$work/left"; then
    say "$(wc -l <"$work/left") drills have failed or not run: see $log; the same command runs them"
    status=1
fi
say "this run took $SECONDS s"
exit "$status"
