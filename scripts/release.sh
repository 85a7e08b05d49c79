#!/usr/bin/env bash
# Makes all files of a release in one new folder: Debian packages, tarballs, image archives, the
# compose files, the Helm chart, the manual's site, the client's crates, bills of materials and
# checksums. It publishes nothing, and needs no container engine.
#
#   scripts/release.sh [--arch amd64|arm64]... [--out DIR] [--quick] [--program FILE]
#
#   --arch NAME      builds for this architecture (this machine's). Give it twice for both
#   --out DIR        the folder, which must be new or empty ($CARGO_TARGET_DIR/ledgermq-VERSION)
#   --quick          a trial: builds a lightly optimised program, in less than half the time
#   --program FILE   packs this program of these sources, instead of building one
#
# scripts/release-test.sh tests the folder. More: docs/internals/releasing.md.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/setup.sh
. scripts/lib/architecture.sh

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
out="$CARGO_TARGET_DIR/ledgermq-$version" build=optimised given='' architectures=()
while [ $# -gt 0 ]; do
    case "$1" in
        --arch)
            [[ ${2:-} == @(amd64|arm64) ]] || fail "--arch needs amd64 or arm64"
            [[ " ${architectures[*]} " == *" $2 "* ]] || architectures+=("$2")
            shift
            ;;
        --out)
            [ -n "${2:-}" ] || fail "--out needs a folder"
            out=$(from_caller "$2")
            shift
            ;;
        --program)
            given=$(from_caller "${2:-.}")
            [[ -f $given && -x $given ]] || fail "--program needs an executable file, not '${2:-}'"
            shift
            ;;
        --quick) build=quick ;;
        -h | --help)
            usage scripts/release.sh
            exit 0
            ;;
        *) fail "unknown option $1 (see --help)" ;;
    esac
    shift
done
[ "${#architectures[@]}" -gt 0 ] || architectures=("$(own_architecture)")
[ -z "$given" ] || [ "${#architectures[@]}" -eq 1 ] || fail "--program goes with only one --arch"

# Finds what would stop the script after its long builds.
check_beginning() {
    # The checksums would cover a file of an earlier run.
    [ ! -e "$out" ] || [[ -d $out && -z $(ls -A "$out") ]] || fail "$out is not empty: delete it, or name another folder with --out"
    [ "$(grep -cFx -e "version: $version" -e "appVersion: \"$version\"" deploy/helm/ledgermq/Chart.yaml)" -eq 2 ] ||
        fail "deploy/helm/ledgermq/Chart.yaml does not have the version $version of Cargo.toml"
    [ -z "$(git status --porcelain 2>/dev/null)" ] || say "warning: the sources have changes that no commit holds" >&2
    setup_rust
    setup_python
    need_command buildah buildah
    need_file "Mozilla's CAs|ca-certificates" '/usr/share/ca-certificates/mozilla/*.crt'
    install_missing
}

# pack PARENT FOLDER FILE: packs PARENT/FOLDER into the release's FILE. Equal files give equal bytes.
pack() {
    tar -C "$1" --sort=name --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX --mtime="@$SOURCE_DATE_EPOCH" -c "$2" |
        gzip -n >"$files/$3"
}

make_manual() {
    scripts/site.sh --strict --out "$work/ledgermq-$version-manual" >/dev/null
    pack "$work" "ledgermq-$version-manual" "ledgermq-$version-manual.tar.gz"
}

# The packed files name the release's image, and leave out the lines that are about building one.
# Compose names the volumes after the folder, so a version in its name would hide a cluster's data.
make_compose_files() {
    local folder="$work/ledgermq-compose" file
    for file in docker-compose.yml docker/{node.toml,public.yml,apply/cluster.toml}; do
        sed -e "s/\${LEDGERMQ_IMAGE:-[^}]*}/\${LEDGERMQ_IMAGE:-ledgermq:$version}/" \
            -e '/# Only in a clone:/,/# End of the part for a clone/d' "$file" | install -D /dev/stdin "$folder/$file" -m 644
    done
    pack "$work" ledgermq-compose "ledgermq-$version-compose.tar.gz"
}

make_crates() {
    cargo package --quiet --no-verify --exclude-lockfile --allow-dirty --target-dir "$work/crates" \
        -p ledgermq-protocol -p ledgermq-client
    cp "$work"/crates/package/*.crate "$files"
}

# make_image PROGRAM FOLDER: writes the archive for `docker load`. FOLDER keeps the image's files.
make_image() {
    local archive="$work/image.tar" image
    local buildah=(buildah --root "$2/layers" --runroot "$2/state" --storage-driver vfs)
    docker/files.sh "$1" "$2/context"
    image=$("${buildah[@]}" build --quiet --pull-never --isolation chroot --format docker --platform "linux/$architecture" \
        --timestamp "$SOURCE_DATE_EPOCH" --identity-label=false --target given --file Dockerfile "$2/context")
    "${buildah[@]}" push --quiet "$image" "docker-archive:$archive:ledgermq:$version"
    "${buildah[@]}" rmi --all >/dev/null
    gzip -n <"$archive" >"$files/ledgermq-$version-image-$architecture.tar.gz"
    rm "$archive"
}

# Makes the files of the architecture in use.
make_programs() {
    local tarball="ledgermq-$version-linux-$processor" unpacked="$work/$architecture" built=$given said
    [ -n "$built" ] || build_for_architecture "$build"
    said=$("${emulator[@]}" "$built" --version) || fail "$built is not a program for $architecture"
    [[ $said != *planted-bugs* ]] || fail "$built has planted bugs: build it without the feature planted-bugs"
    [[ "$said " == "ledgermq $version "* ]] || fail "$built is $said, but these sources are of $version"

    LEDGERMQ_BIN=$built scripts/package.sh --arch "$architecture" --no-image --out "$files" >/dev/null
    mkdir "$unpacked"
    tar -C "$unpacked" --strip-components 1 -xf "$files/$tarball.tar.gz"
    # scripts/package.sh only warns if one of these is missing.
    [ -f "$unpacked/usr/share/doc/ledgermq/THIRD-PARTY-NOTICES" ] || fail "the packages lack the third-party notices"
    [ -f "$unpacked/usr/share/doc/ledgermq/html/index.html" ] || fail "the packages lack the manual's site"

    make_image "$unpacked/usr/bin/ledgermq" "$unpacked"
    scripts/bill-of-materials.py ${rust_target:+"--target=$rust_target"} "$unpacked/context/files" >"$files/$tarball.cdx.json"
}

check_beginning
umask 022
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH
# The folder gets its files only when all are complete.
mkdir -p "$out" "$CARGO_TARGET_DIR/tmp"
work=$(mktemp -d "$CARGO_TARGET_DIR/tmp/release.XXXXXX")
trap 'rm -rf "$work"' EXIT
files="$work/files"
mkdir "$files"

make_manual
make_compose_files
make_crates
pack deploy/helm ledgermq "ledgermq-$version.tgz"
for name in "${architectures[@]}"; do
    use_architecture "$name"
    make_programs
done
(cd "$files" && sha256sum -- *) >"$work/SHA256SUMS"
mv "$files"/* "$work/SHA256SUMS" "$out"
(cd "$out" && du -h -- *)
say "$out"
