# Unpacks and builds earlier revisions. Source it after scripts/lib/setup.sh, in the repository's
# root:
#
#   sources=$(release_source "$RELEASED_COMMIT") || exit
#   program=$(release_program "$RELEASED_COMMIT") || exit    # after setup_build
# shellcheck shell=bash

# The released commits, oldest first, and the latest of them.
RELEASED_COMMITS=(
    5cd83a755307e0aa03a512477a8beb5a361560e4
    ea079aa482383bf301ad9d1cd3b26dbfb8065f55
    fca4aeb333ec83ac8e983e2734194dda51b6016d
)
# shellcheck disable=SC2034 # The scripts that source this file read it.
RELEASED_COMMIT=${RELEASED_COMMITS[-1]}

releases="$HOME/.cache/ledgermq/releases"

# release_commit REVISION: prints its full hash.
release_commit() {
    git rev-parse --quiet --verify --end-of-options "$1^{commit}" 2>/dev/null && return
    case "$(git rev-parse --is-shallow-repository 2>/dev/null)" in
        true) fail "this shallow clone lacks the revision $1: run 'git fetch --unshallow', then this script again" ;;
        false) fail "this clone has no revision $1: name a commit or a tag that 'git log --all' shows" ;;
        *) fail "the revision $1 comes from git's history: run this script in a clone" ;;
    esac
}

# release_source REVISION: prints the folder of its sources, and unpacks them if needed.
release_source() (
    commit=$(release_commit "$1") || exit
    folder="$releases/$commit/source"
    if [ ! -d "$folder" ]; then
        set -o pipefail
        mkdir -p "$releases/$commit" && unpacked=$(mktemp -d "$folder.XXXXXX") || exit
        trap 'rm -rf "$unpacked"' EXIT
        git archive "$commit" | tar -x -C "$unpacked" || fail "the sources of $1 could not be unpacked into $releases"
        # The rename is atomic. It fails if another script was faster, and that script's folder is
        # used.
        mv -T "$unpacked" "$folder" 2>/dev/null || [ -d "$folder" ] || fail "$folder could not be made"
    fi
    say "$folder"
)

# locked_rocksdb FOLDER: the version of librocksdb-sys in the Cargo.lock of this folder.
locked_rocksdb() { grep -x -A 1 'name = "librocksdb-sys"' "$1/Cargo.lock"; }

# release_program REVISION [release]: prints the path of its ledgermq, which is built if it is
# missing. The default profile compiles sooner, but only `release` is fit for measurements.
release_program() (
    folder=$(release_source "$1") || exit
    program="${folder%/source}/ledgermq" profile=debug options=(--workspace --bins --examples)
    if [ "${2:-}" = release ]; then program+=-release profile=release options=(--release -p ledgermq); fi
    if [ ! -x "$program" ]; then
        say "building ledgermq of $1: this takes some minutes, but only once"
        # All revisions share one target folder. Another build must not replace the program before it is copied.
        exec 9>"$releases/lock" && flock 9 || exit
        # A RocksDB library works with only one version of its bindings.
        [ "$(locked_rocksdb .)" = "$(locked_rocksdb "$folder")" ] || unset ROCKSDB_LIB_DIR
        cd "$folder" || exit
        setup_rocksdb
        target="$releases/target"
        CARGO_TARGET_DIR=$target setup_clone
        # With today's settings, all revisions share their dependencies.
        export CARGO_PROFILE_DEV_OPT_LEVEL=1 CARGO_PROFILE_DEV_LTO=off CARGO_PROFILE_DEV_DEBUG=false
        CARGO_TARGET_DIR=$target cargo build --locked "${options[@]}" ||
            fail "$1 does not build; its sources are in $folder"
        cp "$target/$profile/ledgermq" "$program.part" && mv "$program.part" "$program" || exit
    fi >&2
    say "$program"
)
