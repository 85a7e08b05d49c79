#!/usr/bin/env bash
# Lets a real Prometheus with the rules of deploy/monitoring watch a local cluster during
# `ledgermq drill all`. Prints each fault with its alert and the seconds until it fired. Exit status
# 0 only if every fault raised its alert, and no alert fired without its fault.
# A query of the dashboard that finds no data fails the run too. The table FAULTS in
# scripts/alerts-test.py names the alert that each fault must raise, and those that it may raise.
#
# The run takes about ten minutes, and needs a quiet machine: overload causes real elections, which
# count as false alarms. Each drill lasts less than a minute, so only `promtool` tests the alerts with
# longer waits.
#
#   scripts/alerts-test.sh [--base-port PORT] [--dir FOLDER]
#
#   --base-port PORT   the first of 100 free ports (9876)
#   --dir FOLDER       keeps the cluster, the logs and Prometheus' data in this new folder
#
# LEDGERMQ_BIN names the program; otherwise it is built. More: docs/metrics.md.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/setup.sh

case "${1:-}" in -h | --help) usage scripts/alerts-test.sh && exit ;; esac
setup_python
need_command setpriv util-linux
install_missing
setup_prometheus
if [ -z "${LEDGERMQ_BIN:-}" ]; then
    setup_build
    # The drill's load overloads an unoptimised broker, which raises alerts without a fault.
    cargo build --locked --release -p ledgermq
    LEDGERMQ_BIN="$CARGO_TARGET_DIR/release/ledgermq"
fi
exec python3 -B scripts/alerts-test.py "$LEDGERMQ_BIN" "$@"
