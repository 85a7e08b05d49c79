#!/usr/bin/env bash
# Runs the simulator: the production log and state machine, on a simulated network, disk and clock.
# A failing seed is printed with the command that replays it.
#
#   scripts/sim.sh N [--first-seed S]   runs N seeds, starting at S (1)
#   scripts/sim.sh N --plant BUG        plants one bug (early-ack, ...) and searches N seeds until one finds it
#   scripts/sim.sh --planted [N]        searches N seeds (2000) for each planted bug
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/setup.sh
. scripts/lib/suite.sh

planted=no seeds="" first=1 bug=""
while [ $# -gt 0 ]; do
    case "$1" in
        --planted) planted=yes ;;
        --plant)
            [ $# -ge 2 ] || fail "--plant needs the name of a bug"
            planted=yes bug=$2
            shift
            ;;
        --first-seed)
            [ $# -ge 2 ] || fail "--first-seed needs a value"
            first=$2
            shift
            ;;
        -h | --help)
            usage scripts/sim.sh
            exit 0
            ;;
        *[!0-9]* | "") fail "unknown option $1 (see --help)" ;;
        *) seeds=$1 ;;
    esac
    shift
done
[ "$planted" = yes ] || [ -n "$seeds" ] || fail "give the number of seeds, as in: scripts/sim.sh 300"

# The simulator shares the build of the tests, in which the state has RocksDB.
setup_build quick

export LEDGERMQ_SIM_FIRST_SEED=$first
export LEDGERMQ_SIM_SEEDS=${seeds:-2000}
export LEDGERMQ_SIM_PLANT=$bug
if [ "$planted" = yes ]; then
    exec cargo test "${everything[@]}" --test broker_sim -- --nocapture --ignored planted::every_planted_bug_is_found
fi
exec cargo test "${everything[@]}" --test broker_sim -- --nocapture simulation::every_seed_holds
