#!/usr/bin/env bash
# Upgrades a cluster from an earlier revision to this working tree, node by node and under load.
# Prints the longest pause of each step, and of the same step without an upgrade. Exit status 0 only
# if every check passed.
#
#   scripts/upgrade-test.sh [REVISION]
#
# REVISION is a commit or a tag. The default is the latest release. Each revision is built once, in
# $HOME/.cache/ledgermq/releases. More: docs/internals/contributing.md.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
. scripts/lib/setup.sh
. scripts/lib/release.sh

case "${1:-}" in
    -h | --help)
        usage scripts/upgrade-test.sh
        exit 0
        ;;
    -*) fail "unknown option $1 (see --help)" ;;
esac
[ "$#" -le 1 ] || fail "name one revision, not $# (see --help)"

commit=$(release_commit "${1:-$RELEASED_COMMIT}") || exit
setup_build quick
LEDGERMQ_RELEASED_BIN=$(release_program "$commit") || exit
export LEDGERMQ_RELEASED_BIN
say "upgrading from $commit"
exec scripts/test.sh --drills rolling_upgrade::
