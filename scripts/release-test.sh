#!/usr/bin/env bash
# Tests a folder of scripts/release.sh as a user who has nothing else. The tarball, the package and
# the image each run a cluster through the quickstart's drill. Exit status 0 only if all work.
#
#   scripts/release-test.sh FOLDER
#
# The test runs in private namespaces, in which this clone is hidden. The package is installed into
# a private copy of the system's folders. A program of another architecture runs under QEMU, which
# needs Linux 6.7. An arm64 program then also runs with pages of 64 KiB.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/architecture.sh
. scripts/lib/containers.sh

# Prints the architectures of the packages in a folder.
architectures_in() { find "$1" -name '*.deb' | sed 's/.*_\(.*\)\.deb$/\1/' | sort; }

### Outside the namespaces: install, and create the namespaces.

if [ $# -eq 1 ] && [[ $1 != -* ]]; then
    release=$(from_caller "$1")
    [[ $CARGO_TARGET_DIR != "$PWD"/* ]] || fail "the test hides this clone: set CARGO_TARGET_DIR to a folder outside"
    [ -f "$release/SHA256SUMS" ] || fail "$release has no SHA256SUMS: name a folder of scripts/release.sh"
    need_command curl curl
    need_command systemd-sysusers systemd
    setup_compose
    for name in $(architectures_in "$release"); do use_architecture "$name"; done
    # The second argument of the inner run is the release.
    program=$release
    run_inside inside
elif [ "${3:-}" != inside ]; then
    usage scripts/release-test.sh
    [[ ${1:-} == @(-h|--help) ]] || fail "name one folder"
    exit 0
fi

### Inside the namespaces, as their first process.

work=$1
cp -R "$2" "$work/release"
mount -t tmpfs tmpfs "$PWD"
cd "$work"
unset LEDGERMQ_IMAGE COMPOSE_FILE NAMESRV_ADDR
ip link set lo up

# Few messages, because an emulated program is slow.
MESSAGES=2000

# emulated COMMAND...: runs the command so that it can start programs of the architecture in use.
# The kernel learns of QEMU only in a new user namespace.
emulated() {
    [ "${#emulator[@]}" -gt 0 ] || { "$@"; return; }
    local elf_machine='\xb7'
    [ "$architecture" = arm64 ] || elf_machine='\x3e'
    local header='\x7fELF\x02\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00'"$elf_machine"'\x00'
    local mask='\xff\xff\xff\xff\xff\xff\xff\x00\xff\xff\xff\xff\xff\xff\xff\xff\xfe\xff\xff\xff'
    # shellcheck disable=SC2016 # The inner shell expands its own arguments.
    unshare --user --map-root-user --mount bash -c \
        'mount -t binfmt_misc none /proc/sys/fs/binfmt_misc && printf %s "$0" >/proc/sys/fs/binfmt_misc/register && "$@"' \
        ":qemu:M::$header:$mask:$(command -v "${emulator[0]}"):F" "$@"
}

serves_manual() { says "LedgerMQ" curl --silent --fail --location --noproxy '*' "http://127.0.0.1:9885/manual/metrics.html"; }

# main_job COMMAND...: starts a cluster with this ledgermq, kills leaders under load, and opens the
# manual in the console.
main_job() (
    set -e
    "$@" dev --dir cluster >"$work/dev.log" 2>&1 &
    trap 'kill "$!"; wait' EXIT
    until_done "the cluster" says "all is well" "$@" admin health
    until_done "the cluster's supervisor" says "ready after" cat "$work/dev.log"
    "$@" drill failover --dir cluster --messages "$MESSAGES" >"$work/drill.log" 2>&1 ||
        { cat "$work/dev.log" "$work/drill.log"; fail "the drill has failed"; }
    until_done "the manual in the console" serves_manual
)
export -f main_job serves_manual until_done says fail
export work patience MESSAGES

verdict() { sed -n 's/^verdict  *//p' "$work/drill.log"; }

# passes WHAT COMMAND...: runs the main job in the work folder.
passes() {
    emulated bash -c 'main_job "$@"' main_job "${@:2}" || fail "$1 does not run the main job"
    rm -rf cluster
    say "$1: $(verdict)"
}

test_tarball() {
    local program="$work/$architecture/usr/bin/ledgermq"
    mkdir "$architecture"
    tar -C "$architecture" --strip-components 1 -xf "release/ledgermq-$version-linux-$processor.tar.gz"
    grep -q "$(sha256sum <"$program" | cut -d ' ' -f 1)" "release/ledgermq-$version-linux-$processor.cdx.json" ||
        fail "the bill of materials for $architecture is of another program"
    passes "the tarball for $architecture" "$program"
    if [ "${emulator[*]}" = qemu-aarch64-static ]; then
        says "version [0-8]\\." "${emulator[0]}" --version || fail "this QEMU ignores QEMU_PAGESIZE: use one older than 9"
        # QEMU maps only a part of the dynamic loader's last page, in which the loader puts the first
        # thread's variables. A larger reserve for them makes the loader map memory of its own.
        GLIBC_TUNABLES=glibc.rtld.optional_static_tls=65536 QEMU_PAGESIZE=65536 passes "the tarball for arm64, with pages of 64 KiB" "$program"
    fi
}

test_package() {
    dpkg --install release/ledgermq_*_"$architecture".deb >dpkg.log 2>&1 || { cat dpkg.log; fail "the package cannot be installed"; }
    passes "the package for $architecture" /usr/bin/ledgermq
    quietly dpkg --purge "ledgermq:$architecture"
}

test_compose() (
    tar -xf "release/ledgermq-$version-compose.tar.gz"
    cd ledgermq-compose
    trap 'quietly compose --profile drill down --volumes --timeout 0' EXIT
    compose up --detach >../up.log 2>&1 || { cat ../up.log; fail "compose up failed"; }
    compose run --rm -T drill --messages "$MESSAGES" >../drill.log 2>&1 || { cat ../drill.log; fail "the drill in compose has failed"; }
    until_done "the manual in the console" serves_manual
    say "the image for $architecture, with compose: $(verdict)"
)

# The engine cannot use a private QEMU, so the image's files become the root folder instead.
test_emulated_image() {
    local root="$work/image-$architecture" container
    container=$(docker create "ledgermq:$version" 2>/dev/null)
    mkdir -p "$root/tmp"
    docker export "$container" | tar -C "$root" --no-same-owner -x
    quietly docker rm "$container"
    mount --rbind /dev "$root/dev"
    mount --rbind /proc "$root/proc"
    passes "the image for $architecture" chroot "$root" /usr/local/bin/ledgermq
}

test_image() {
    quietly docker load --input "release/ledgermq-$version-image-$architecture.tar.gz" || fail "the image cannot be loaded"
    [ "$(docker image inspect --format '{{.Architecture}} {{.Config.User}}' "ledgermq:$version")" = "$architecture 65532:65532" ] ||
        fail "the image for $architecture has another architecture, or runs as another user"
    if [ "${#emulator[@]}" -eq 0 ]; then test_compose; else test_emulated_image; fi
    quietly docker rmi "ledgermq:$version"
}

test_checksums() {
    (cd release && sha256sum --quiet --strict --check SHA256SUMS) || fail "a checksum is wrong"
    [ "$(find release -type f ! -name SHA256SUMS | wc -l)" -eq "$(wc -l <release/SHA256SUMS)" ] || fail "a file has no checksum"
}

# holds ARCHIVE FILE: fails unless the archive of the release has this file.
holds() { quietly tar -tf "release/$1" "$2" || fail "$1 lacks $2"; }

test_checksums
version=$(dpkg-deb --field "$(find release -name '*.deb' | head -n 1)" Version)
version=${version%-*}
holds "ledgermq-$version.tgz" ledgermq/Chart.yaml
holds "ledgermq-$version-manual.tar.gz" "ledgermq-$version-manual/index.html"
for crate in "ledgermq-"{client,protocol}"-$version"; do holds "$crate.crate" "$crate/src/lib.rs"; done

for folder in etc usr var; do
    mkdir -p "system/$folder/"{changes,work}
    mount -t overlay overlay -o "lowerdir=/$folder,upperdir=$work/system/$folder/changes,workdir=$work/system/$folder/work" "/$folder"
done
start_docker --iptables=true
trap 'kill "$engine"; wait' EXIT
for name in $(architectures_in release); do
    use_architecture "$name"
    test_tarball
    test_package
    test_image
done
say "the release $version works"
