#!/usr/bin/env bash
# Packs one program three ways: a tar archive, a Debian package and, if a container engine answers,
# the image ledgermq:VERSION. The last line of the output is the path of the Debian package.
#
#   scripts/package.sh [--out DIR] [--revision N] [--no-image] [--arch amd64|arm64]
#
#   --out DIR      folder for the archive and the package ($CARGO_TARGET_DIR/packages)
#   --revision N   the number after the program's version in the package's version (1)
#   --no-image     do not ask for a container engine
#   --arch NAME    the architecture of the packages (this machine's). Another one needs --no-image
#
# LEDGERMQ_BIN names an existing program of these sources, and skips the release build. Without cargo
# and Python 3, the packages then lack the third-party notices and the manual's site. The packages need
# the C library of this machine or a newer one, so build them on the oldest system that you run.
# scripts/release.sh makes all files of a release.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/setup.sh
. scripts/lib/architecture.sh

out="$CARGO_TARGET_DIR/packages" revision=1 image=yes wanted=''
while [ $# -gt 0 ]; do
    case "$1" in
        --out)
            [ -n "${2:-}" ] || fail "--out needs a folder"
            out=$(from_caller "$2")
            shift
            ;;
        --revision)
            [[ ${2:-} =~ ^[1-9][0-9]*$ ]] || fail "--revision needs a number from 1"
            revision=$2
            shift
            ;;
        --arch)
            [ -n "${2:-}" ] || fail "--arch needs amd64 or arm64"
            wanted=$2
            shift
            ;;
        --no-image) image=no ;;
        -h | --help)
            usage scripts/package.sh
            exit 0
            ;;
        *) fail "unknown option $1 (see --help)" ;;
    esac
    shift
done

use_architecture "${wanted:-$(own_architecture)}"
[ "$image" = no ] || [ -z "$tool_prefix" ] || fail "--arch $architecture needs --no-image: scripts/release.sh makes that image"
need_command dpkg-shlibdeps dpkg-dev
need_command strip binutils
[ -n "${LEDGERMQ_BIN:-}" ] || need_command python3 python3
install_missing
if [ -n "${LEDGERMQ_BIN:-}" ]; then
    built=$(from_caller "$LEDGERMQ_BIN")
    [[ -f $built && -x $built ]] || fail "LEDGERMQ_BIN names $built, which is not a program"
else
    build_for_architecture optimised
fi

umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root="$work/debian/ledgermq"
program="$root/usr/bin/ledgermq"
mkdir -p "$out" "$root/usr/bin"
# Keep the symbols for backtraces. The line numbers would be most of the package.
"${tool_prefix}strip" --strip-debug -o "$program" "$built" || fail "$built is not a program for $architecture"
ledgermq() { "${emulator[@]}" "$program" "$@"; }

read -r _ version remark < <(ledgermq --version)
if [[ $remark == *planted-bugs* ]]; then
    say "warning: this program has planted bugs, so its packages are only for tests"
    version+="~test"
fi
# Equal sources and an equal program give equal packages.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

# put PATH [MODE]: writes standard input to this path of the package.
put() { install -D -m "${2:-644}" /dev/stdin "$root/$1"; }

# describe WORD...: prints the man page's sections for this command and its subcommands.
describe() {
    local help subcommand
    help=$(ledgermq "$@" --help)
    awk -v command="ledgermq${*:+ $*}" -f deploy/package/man.awk <<<"$help"
    sed -n '/^Commands:$/,/^$/s/^  \([a-z][a-z-]*\) .*/\1/p' <<<"$help" | while read -r subcommand; do
        [ "$subcommand" = help ] || describe "$@" "$subcommand"
    done
}

man_page() {
    say ".TH LEDGERMQ 1 $(date -u -d "@$SOURCE_DATE_EPOCH" +%F) \"LedgerMQ $version\""
    cat deploy/package/ledgermq.1
    # A help text shows the current values of the variables that its options read.
    (unset NAMESRV_ADDR "${!LEDGERMQ_@}" && describe)
}

add_files() {
    local file
    for file in ledgermq.service ledgermq-namesrv.service ledgermq-console.service; do
        put "usr/lib/systemd/system/$file" <"deploy/package/$file"
    done
    put usr/libexec/ledgermq/start 755 <deploy/package/start
    put usr/lib/sysusers.d/ledgermq.conf <deploy/package/sysusers.conf
    put usr/lib/tmpfiles.d/ledgermq.conf <deploy/package/tmpfiles.conf
    ledgermq completions bash | put usr/share/bash-completion/completions/ledgermq
    ledgermq completions zsh | put usr/share/zsh/vendor-completions/_ledgermq
    ledgermq completions fish | put usr/share/fish/vendor_completions.d/ledgermq.fish
    man_page | gzip -9n | put usr/share/man/man1/ledgermq.1.gz
    put usr/share/doc/ledgermq/copyright <deploy/package/debian/copyright
    for file in LICENSE ./*.md docs/*.{md,png,svg} docs/*/*.md; do
        put "usr/share/doc/ledgermq/$file" <"$file"
    done
    if scripts/site.sh --out "$work/site" >/dev/null; then
        cp -R --no-preserve=mode "$work/site" "$root/usr/share/doc/ledgermq/html"
    else
        say "warning: the packages have the manual only as Markdown, because its site cannot be built" >&2
    fi
    if scripts/notices.py ${rust_target:+"--target=$rust_target"} >"$work/notices"; then
        put usr/share/doc/ledgermq/THIRD-PARTY-NOTICES <"$work/notices"
    elif [ "$?" -eq 127 ]; then
        say "warning: the packages lack the third-party notices, so do not pass them on" >&2
    else
        fail "the third-party notices are incomplete"
    fi
    for file in deploy/package/{ledgermq.toml,needrestart.conf} deploy/monitoring/{alerts.yml,rocketmq-names.yml,dashboard.json,prometheus.yml}; do
        put "usr/share/doc/ledgermq/examples/${file##*/}" <"$file"
    done
    # The manual links to these files by their paths in the repository.
    mkdir "$root/usr/share/doc/ledgermq/deploy"
    ln -s ../examples "$root/usr/share/doc/ledgermq/deploy/monitoring"
}

# The archive has no /etc, so that unpacking a new release never overwrites a config.
make_archive() {
    local name
    name="ledgermq-$version-linux-$processor"
    tar -C "$root" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" \
        --transform "s,^,$name/,S" -c usr | gzip -n >"$out/$name.tar.gz"
    say "$out/$name.tar.gz"
}

make_image() {
    if ! docker version >/dev/null 2>&1; then
        say "no image is built, because no container engine answers"
        return
    fi
    local tag="ledgermq:${version/\~/-}"
    docker/files.sh "$program" "$work/image"
    docker build --quiet --target given --tag "$tag" --file Dockerfile "$work/image" >/dev/null
    say "image $tag"
}

make_debian_package() {
    local maintainer libraries control file
    maintainer=$(git log -1 --format='%an <%ae>' 2>/dev/null) || maintainer="LedgerMQ <$(id -un)@$(uname -n)>"
    put etc/ledgermq/ledgermq.toml <deploy/package/ledgermq.toml
    put etc/needrestart/conf.d/ledgermq.conf <deploy/package/needrestart.conf
    put usr/share/lintian/overrides/ledgermq <deploy/package/debian/lintian-overrides
    printf 'ledgermq (%s) unstable; urgency=medium\n\n  * Release %s.\n\n -- %s  %s\n' \
        "$version-$revision" "$version" "$maintainer" "$(date -uR -d "@$SOURCE_DATE_EPOCH")" |
        gzip -9n | put usr/share/doc/ledgermq/changelog.Debian.gz

    # dpkg-shlibdeps runs only in a source package, and finds the package's root by DEBIAN.
    mkdir "$root/DEBIAN"
    touch "$work/debian/control"
    # Debian's libraries come first, because no package owns those of a newer compiler.
    libraries=$(cd "$work" && DEB_HOST_ARCH=$architecture dpkg-shlibdeps -l"/lib/$processor-linux-gnu" -O "$program")
    control=$(<deploy/package/debian/control)
    control=${control/@VERSION@/"$version-$revision"}
    control=${control/@ARCHITECTURE@/"$architecture"}
    control=${control/@MAINTAINER@/"$maintainer"}
    control=${control/@SIZE_KIB@/"$(du -sk --apparent-size "$root" | cut -f 1)"}
    control=${control/@LIBRARIES@/"${libraries#shlibs:Depends=}"}
    put DEBIAN/control <<<"$control"
    (cd "$root" && find etc -type f -printf '/%p\n' | sort) | put DEBIAN/conffiles
    (cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum) | put DEBIAN/md5sums
    for file in postinst prerm postrm; do
        put "DEBIAN/$file" 755 <"deploy/package/debian/$file"
    done
    file="$out/ledgermq_$version-${revision}_$architecture.deb"
    dpkg-deb --root-owner-group -Zgzip -z6 --build "$root" "$file" >/dev/null
    say "$file"
}

add_files
make_archive
[ "$image" = no ] || make_image
make_debian_package
