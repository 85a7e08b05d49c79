#!/bin/sh
# `docker/files.sh PROGRAM FOLDER` collects the files of the image. It copies the program, its
# libraries and their licences into FOLDER/files, and creates empty folders for volumes in
# FOLDER/volumes. A program from a package or a tarball also brings the manual's site.
# The Dockerfile and the scripts that make an image run it.
set -eu
program=$1
files=$2/files
volumes=$2/volumes
repository=$(dirname "$0")/..
doc=$files/usr/share/doc

# add_licence LIBRARY: copies the copyright file of the library's Debian package, and prints where
# the library comes from. Dpkg knows some files below /usr by their path without that prefix.
add_licence() {
    file=$(realpath "$1")
    package=$(dpkg-query --search "$file" 2>/dev/null || dpkg-query --search "${file#/usr}" 2>/dev/null) || return
    package=${package%%: *}
    name=${package%:*}
    install -D -m 644 "/usr/share/doc/$name/copyright" "$doc/$name/copyright" || return
    # The copyright files refer to these texts.
    cp -RL /usr/share/common-licenses "$files/usr/share" || return
    dpkg-query --show --showformat "$1: package $name, source package \${source:Package} \${source:Version}\n" "$package"
}

mkdir -p "$files/usr/local/bin" "$files/etc" "$doc/ledgermq"
cp "$repository/LICENSE" "$doc/ledgermq"
# A program from a package brings its site and its notices, which may be of another release than
# these sources.
packaged=$(dirname "$(realpath "$program")")/../share/doc/ledgermq
if [ -d "$packaged/html" ]; then cp -R "$packaged/html" "$doc/ledgermq"; fi
notices=$doc/ledgermq/THIRD-PARTY-NOTICES
if [ -f "$packaged/THIRD-PARTY-NOTICES" ]; then
    cat "$packaged/THIRD-PARTY-NOTICES" >"$notices"
else
    "$repository/scripts/notices.py" >"$notices" || {
        # Only missing tools are excused.
        [ "$?" -eq 127 ] || exit
        rm "$notices"
        echo "warning: add the output of scripts/notices.py before you pass the image on" >&2
    }
fi

case $(LC_ALL=C readelf --file-header "$program") in
    *AArch64*) processor=aarch64 ;;
    *X86-64*) processor=x86_64 ;;
    *) processor=$(uname -m) ;;
esac
if [ "$processor" = "$(uname -m)" ]; then
    tool_prefix=
    # The image's loader searches only the system's folders, and no folder of a newer compiler.
    libraries=$(LD_LIBRARY_PATH=/lib/$processor-linux-gnu ldd "$program") || true # A static program has none.
else
    # scripts/lib/architecture.sh installs these tools and the libraries.
    tool_prefix=$processor-linux-gnu-
    libraries=$("qemu-$processor-static" -E LD_TRACE_LOADED_OBJECTS=1 "$program")
fi

# Keep the symbols for backtraces. Strip the line numbers, which would be most of the image.
"${tool_prefix}strip" --strip-debug -o "$files/usr/local/bin/ledgermq" "$program"
for library in $(echo "$libraries" | grep -o '/[^ ]*'); do
    mkdir -p "$files$(dirname "$library")"
    cp -L "$library" "$files$library"
    add_licence "$library" || echo "warning: add the licence of $library before you pass the image on" >&2
done >"$doc/ledgermq/SYSTEM-LIBRARIES"
# A store behind HTTPS needs CAs. This machine's own bundle may hold private CAs, so take Mozilla's.
set -- /usr/share/ca-certificates/mozilla/*.crt
if [ -f "$1" ] && add_licence "$1" >/dev/null; then
    mkdir -p "$files/etc/ssl/certs"
    awk 1 "$@" >"$files/etc/ssl/certs/ca-certificates.crt"
else
    echo "warning: the image trusts no CA: install the package ca-certificates, or set store.ca_file" >&2
fi
# Look host names up in /etc/hosts, and then in the engine's DNS, which knows the other containers.
echo 'hosts: files dns' >"$files/etc/nsswitch.conf"

# An empty volume inherits the owner of its mount point.
for name in 1 2 3 mark drills secrets haproxy standalone; do
    mkdir -p "$volumes/$name"
done
