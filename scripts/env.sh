#!/usr/bin/env bash
# Prints the variables that let a direct call of cargo reuse the scripts' builds:
#
#   eval "$(scripts/env.sh)"
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/setup.sh
case "${1:-}" in -h | --help)
    usage scripts/env.sh
    exit 0
    ;;
esac
# Progress messages go to standard error, so that eval does not run them.
setup_build >&2
for name in CARGO_TARGET_DIR ROCKSDB_LIB_DIR ROCKSDB_STATIC PATH; do
    if [ -n "${!name:-}" ]; then printf 'export %s=%q\n' "$name" "${!name}"; fi
done
