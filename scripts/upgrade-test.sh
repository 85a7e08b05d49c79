#!/usr/bin/env bash
# Upgrades a cluster of an earlier revision to this working tree, node after node and under load. Prints the longest silence of
# each step beside that of the same step without an upgrade. Exit status 0 only if every promise held.
#
#   scripts/upgrade-test.sh [REVISION]
#
# REVISION is a commit or a tag; the default is the released commit. It is built once, under $HOME/.cache/ledgermq/releases.
# More: docs/testing.md.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
. scripts/setup.sh
. scripts/release.sh

case "${1:-}" in
    -h | --help)
        usage scripts/upgrade-test.sh
        exit 0
        ;;
    -*) fail "unknown option $1 (see --help)" ;;
esac
[ "$#" -le 1 ] || fail "name one revision, not $# (see --help)"

commit=$(release_commit "${1:-$RELEASED_COMMIT}") || exit
setup_build
LEDGERMQ_RELEASED_BIN=$(release_program "$commit") || exit
export LEDGERMQ_RELEASED_BIN
say "upgrading from $commit"
exec scripts/test.sh --drills rolling_upgrade::
