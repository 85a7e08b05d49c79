#!/bin/sh
# `docker/files.sh PROGRAM FOLDER` collects the files of the image. It copies the program and its
# libraries into FOLDER/files, and creates empty folders for volumes in FOLDER/volumes. The
# Dockerfile and scripts/compose-test.sh run it.
set -eu
program=$1
files=$2/files
volumes=$2/volumes

mkdir -p "$files/usr/local/bin" "$files/etc"
# Keep the symbols for backtraces. Strip the line numbers, which would be most of the image.
strip --strip-debug -o "$files/usr/local/bin/ledgermq" "$program"
for library in $(ldd "$program" | grep -o '/[^ ]*'); do
    mkdir -p "$files$(dirname "$library")"
    cp -L "$library" "$files$library"
done
# Look host names up in /etc/hosts, and then in the engine's DNS, which knows the other containers.
echo 'hosts: files dns' >"$files/etc/nsswitch.conf"

# An empty volume inherits the owner of its mount point.
for name in 1 2 3 mark drills secrets; do
    mkdir -p "$volumes/$name"
done
