# Fresh Debian machines with systemd, for scripts/package-test.sh. Machine N has the address
# 10.0.0.N, and its own network namespace and root folder. Source this file after
# scripts/lib/setup.sh.
#
#   setup_machines     # installs the tools, and downloads a clean Debian once
#   make_network DIR   # in new network, mount, cgroup and PID namespaces; the machines live in DIR
#   create 1; boot 1; on 1 'uname -n'; power_off 1; destroy 1
# shellcheck shell=bash

debian="$HOME/.cache/ledgermq/debian-bookworm"

setup_machines() {
    [ "$(id -u)" -eq 0 ] || fail "run this script as root: it creates namespaces and mounts"
    need_command debootstrap debootstrap
    need_command systemd-nspawn systemd-container
    need_command ip iproute2
    need_command pgrep procps
    install_missing
    [ ! -d "$debian" ] || return 0
    say "downloading a clean Debian 12, once"
    mkdir -p "$debian.$$"
    debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus bookworm "$debian.$$" >"$debian.log" 2>&1 ||
        fail "debootstrap has failed: see $debian.log"
    # The rename is atomic. It fails if another script was faster, and that script's folder is used.
    mv -T "$debian.$$" "$debian" 2>/dev/null || rm -rf --one-file-system "$debian.$$"
}

# until_done WHAT COMMAND...: waits until the command succeeds.
until_done() {
    local what=$1 patience=180
    local deadline=$((SECONDS + patience))
    shift
    until "$@"; do
        [ "$SECONDS" -lt "$deadline" ] || fail "timed out after $patience s waiting for $what"
        sleep 0.3
    done
}

# make_network DIR: creates the machines' switch. The calling script gets the address 10.0.0.254.
make_network() {
    machines=$1
    mount -t tmpfs tmpfs /run
    # Each systemd needs a cgroup of its own. These lie below the cgroup of the calling script.
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    cgroups=/sys/fs/cgroup/${machines##*/}
    mkdir "$cgroups"
    ip link set lo up
    ip link add switch type bridge
    ip address add 10.0.0.254/24 dev switch
    ip link set switch up
}

# create N: gives machine N an untouched Debian and a network card.
create() {
    local folder="$machines/$1"
    mkdir -p "$folder"/{root,changes,overlay}
    mount -t overlay overlay -o "lowerdir=$debian,upperdir=$folder/changes,workdir=$folder/overlay" "$folder/root"
    say "mq-$1" >"$folder/root/etc/hostname"
    : >"$folder/root/etc/machine-id"
    ip netns add "mq-$1"
    ip link add "port-$1" master switch up type veth peer name eth0 address "02:00:00:00:00:0$1" netns "mq-$1"
    ip -n "mq-$1" address add "10.0.0.$1/24" dev eth0
    ip -n "mq-$1" link set eth0 up
    ip -n "mq-$1" link set lo up
}

# Prints the pid of the systemd of machine N.
init_of() { pgrep --parent "$(cat "$machines/$1/nspawn.pid")" --exact systemd; }

# on N COMMANDS: runs shell commands as root on machine N, and stops at the first that fails.
on() {
    nsenter --target "$(init_of "$1")" --all env -i HOME=/root PATH=/usr/sbin:/usr/bin \
        DEBIAN_FRONTEND=noninteractive bash -e -o pipefail -c "cd; $2"
}

answers() { init_of "$1" >/dev/null && on "$1" 'systemctl is-active --quiet basic.target' 2>/dev/null; }

boot() {
    local folder="$machines/$1" cgroup
    cgroup=$(mktemp -d "$cgroups/$1.XXXX")
    (
        say 0 >"$cgroup/cgroup.procs"
        exec systemd-nspawn --boot --quiet --register=no --keep-unit --resolv-conf=off --link-journal=no \
            --console=pipe --directory "$folder/root" --machine "mq-$1" --network-namespace-path "/run/netns/mq-$1"
    ) </dev/null >>"$folder/console.log" 2>&1 &
    say $! >"$folder/nspawn.pid"
    until_done "machine $1 to boot" answers "$1"
}

# await_off N: waits until machine N has ended.
await_off() {
    wait "$(cat "$machines/$1/nspawn.pid")" || true
    rm "$machines/$1/nspawn.pid"
}

# power_off N...: kills all processes of these machines at once. The page cache survives.
power_off() {
    local n inits=()
    for n in "$@"; do inits+=("$(init_of "$n")"); done
    kill -KILL "${inits[@]}"
    for n in "$@"; do await_off "$n"; done
}

reboot_machine() {
    on "$1" 'systemctl --no-block poweroff' || true
    await_off "$1"
    boot "$1"
}

destroy() {
    power_off "$1"
    ip link delete "port-$1"
    ip netns delete "mq-$1"
    umount "$machines/$1/root"
    rm -rf --one-file-system "${machines:?}/$1"
}

# Ends all machines, and removes their cgroups, which outlive the namespaces.
remove_network() {
    local file
    for file in "$machines"/*/nspawn.pid; do
        [ ! -e "$file" ] || power_off "$(basename "${file%/*}")" || true
    done
    find "$cgroups" -depth -type d -delete
}
