#!/usr/bin/env bash
# Compares the crate `client` with each released one, together with the items of `protocol` that it exposes. Exit status 0 only if
# cargo-semver-checks allows a minor release, no signature has changed, and the released examples compile.
#
#   scripts/client-api.sh            compares
#   scripts/client-api.sh --quick    compares without cargo-semver-checks, whose build takes minutes
#   scripts/client-api.sh --record   packs the latest release's sources into tests/data/interfaces, so that comparing needs no git history
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/setup.sh
. scripts/lib/release.sh

archive_of() { say "tests/data/interfaces/${1:0:7}/client.tar.gz"; }
quick=no
case "$*" in
    "") ;;
    --quick) quick=yes ;;
    --record)
        commit=$(release_commit "$RELEASED_COMMIT")
        exec git archive -9 -o "$(archive_of "$commit")" "$commit" Cargo.{toml,lock} {client,protocol}/{Cargo.toml,src} client/examples
        ;;
    -h | --help)
        usage scripts/client-api.sh
        exit 0
        ;;
    *) fail "unknown option $* (see --help)" ;;
esac
setup_rust
if [ "$quick" = no ]; then setup_semver_checks; fi

# Rustdoc's JSON needs RUSTC_BOOTSTRAP. Build scripts watch that variable, so setting it would
# invalidate the shared target folder.
# shellcheck disable=SC2031 # The subshell of release_program does not run here.
export RUSTC_BOOTSTRAP=1 CARGO_TARGET_DIR="$CARGO_TARGET_DIR/client-api" CARGO_PROFILE_DEV_DEBUG=false
export RUSTDOCFLAGS="-Z unstable-options --output-format json --document-private-items --document-hidden-items --cap-lints allow"
mkdir -p "$CARGO_TARGET_DIR"
cache=$(realpath "$CARGO_TARGET_DIR")
exec 9>"$cache/lock"
flock 9

# describe SOURCES FOLDER: creates a package in FOLDER that builds the released examples against the
# client and the locked dependencies of SOURCES. Writes the JSON of both crates there.
describe() {
    mkdir -p "$2"
    ln -sfn "$released/source/client/examples" "$2/examples"
    cp "$1/Cargo.lock" "$2"
    cat >"$2/Cargo.toml" <<END
package = { name = "released-examples", edition = "2024" }
dependencies = { ledgermq-client = { path = '$1/client' }, tokio = { version = "1", features = ["macros", "rt-multi-thread"] } }
[workspace]
END
    # Both clients write the same files. Cargo would treat the leftovers of a failed run as up to
    # date.
    rm -rf "$cache/doc"
    cargo doc --quiet --manifest-path "$2/Cargo.toml" --no-deps -p ledgermq-client -p ledgermq-protocol
    mv "$cache"/doc/ledgermq_{client,protocol}.json "$2"
}

for commit in "${RELEASED_COMMITS[@]}"; do
    archive=$(archive_of "$commit")
    [ -f "$archive" ] || fail "$archive is missing: run scripts/client-api.sh --record"
    released="$cache/released-$({ rustc --version && cat "$archive" scripts/client-api.*; } | sha256sum | cut -c 1-16)"
    if [ ! -e "$released/complete" ]; then
        mkdir -p "$released/source"
        tar -xzf "$archive" -C "$released/source"
        describe "$released/source" "$released/api"
        python3 scripts/client-api.py prune "$released/api"
        touch "$released/complete"
    fi
    describe "$PWD" "$cache/today"

    status=0
    if [ "$quick" = no ]; then
        for crate in client protocol; do
            say "$crate of ${commit:0:7}:"
            cargo semver-checks --release-type minor --baseline-rustdoc "$released/api/ledgermq_$crate.json" \
                --current-rustdoc "$cache/today/ledgermq_$crate.json" || status=1
        done
    fi
    python3 scripts/client-api.py compare "$released/api" "$cache/today" || status=1
    cargo check --quiet --manifest-path "$cache/today/Cargo.toml" --examples || status=1
    [ "$status" -eq 0 ] || fail "programs written against the client of ${commit:0:7} break: keep the old item beside the new one"
done
say "the released examples compile"
