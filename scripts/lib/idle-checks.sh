#!/usr/bin/env bash
# Runs the checks of scripts/release-checks.sh that need much processor time but no clock. They get
# only the time that the other tests leave idle.
#
#   setsid scripts/lib/idle-checks.sh TESTS FILE
#
# TESTS is a part of the names of the ignored tests to run. FILE is created if everything passed.
set -uo pipefail
. scripts/lib/suite.sh

# Linux first shares the processor between sessions, and then between the processes of a session.
if [ -w /proc/self/autogroup ]; then echo 19 >/proc/self/autogroup; fi
chrt --idle --pid 0 $$

status=0
scripts/client-api.sh || status=1
# scripts/test.sh lints with all features. This run sees the program without planted bugs.
cargo clippy --locked --workspace --bins --examples -- -D warnings || status=1
nextest --profile idle --run-ignored only -E "test($1)" || status=1
[ "$status" -eq 0 ] && touch "$2"
