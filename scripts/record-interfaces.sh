#!/usr/bin/env bash
# Records the folder in tests/data/interfaces of the latest release (see scripts/lib/release.sh).
# Run it after a release, and after adding a probe. Read the diff: a probe that failed is recorded as
# failing. More: docs/internals/contributing.md.
#
#   scripts/record-interfaces.sh
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/setup.sh
. scripts/lib/suite.sh
. scripts/lib/release.sh

case "$*" in
    "") ;;
    -h | --help)
        usage scripts/record-interfaces.sh
        exit 0
        ;;
    *) fail "unknown option $* (see --help)" ;;
esac
setup_tests
scripts/client-api.sh --record
LEDGERMQ_RECORD_INTERFACES=$(release_source "$RELEASED_COMMIT")
LEDGERMQ_BIN=$(release_program "$RELEASED_COMMIT")
export LEDGERMQ_RECORD_INTERFACES LEDGERMQ_BIN
nextest --run-ignored all --no-capture interfaces::released_
