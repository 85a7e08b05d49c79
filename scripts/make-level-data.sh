#!/usr/bin/env bash
# Writes tests/data/level-N with the program of a revision, where N is that program's format level.
# Then checks that the same program reads all of it back. Never replaces an existing folder. Runs as
# root.
#
#   scripts/make-level-data.sh [REVISION]   the default is HEAD
#
# More: tests/data/README.md.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/setup.sh
. scripts/lib/suite.sh
. scripts/lib/release.sh

case "${1:-}" in
    -h | --help)
        usage scripts/make-level-data.sh
        exit 0
        ;;
    -*) fail "unknown option $1 (see --help)" ;;
esac
[ "$#" -le 1 ] || fail "name one revision at most (see --help)"
revision=$(release_commit "${1:-HEAD}")
[ "$(id -u)" -eq 0 ] || fail "the cluster gets namespaces of its own: run this script as root"

make_work_folder
setup_tests
program=$(release_program "$revision")
# RocksDB writes the host's name into its tables.
LEDGERMQ_BIN=$program LEDGERMQ_DATA_INTO=$work LEDGERMQ_DATA_REVISION=$revision \
    unshare --uts sh -c 'hostname localhost && exec "$@"' sh \
    cargo nextest run "${everything[@]}" --run-ignored only level_data::a_program_writes_the_data_of_its_level

name=$(basename "$work"/level-*)
[ ! -e "tests/data/$name" ] || fail "tests/data/$name already exists: remove it first to write it again"
mv "$work/$name" tests/data/
say "tests/data/$name is written: commit it"
