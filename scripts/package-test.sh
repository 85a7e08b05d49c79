#!/usr/bin/env bash
# Runs the commands of docs/deployment.md on three fresh Debian machines with systemd: install the
# package, write the config, start, send. With the commands of other pages, it then renews a
# certificate, upgrades the package under load, reboots, cuts the power with late disks, replaces a
# machine, adds a group and purges the package. Exit status 0 only if each step works, and every
# acknowledged message can be read after it.
#
#   scripts/package-test.sh [--late SECONDS] [--kill] [--birth-only]
#
#   --late SECONDS   start the third machine's servers this much later
#   --kill           kill the second node with SIGKILL in the middle of the birth
#   --birth-only     end after the first messages
#
# The machines run in private namespaces and end with the script. LEDGERMQ_BIN names an existing
# program, and skips the release build.
set -euo pipefail
script=$(realpath "$0")
[ -z "${LEDGERMQ_BIN:-}" ] || LEDGERMQ_BIN=$(realpath "$LEDGERMQ_BIN")
cd "${script%/*}/.."
. scripts/lib/setup.sh
. scripts/lib/console.sh
. scripts/lib/machines.sh

options=("$@") late_s=0 kills=no birth_only=no work=""
while [ $# -gt 0 ]; do
    case "$1" in
        --late)
            [[ ${2:-} =~ ^[1-9][0-9]*$ ]] || fail "--late needs a number of seconds"
            late_s=$2
            shift
            ;;
        --kill) kills=yes ;;
        --birth-only) birth_only=yes ;;
        # The script calls itself with this option.
        --inside)
            work=$2
            shift
            ;;
        -h | --help)
            usage scripts/package-test.sh
            exit 0
            ;;
        *) fail "unknown option $1 (see --help)" ;;
    esac
    shift
done

### Outside the namespaces: install, build, and create the namespaces.

if [ -z "$work" ]; then
    need_command strace strace
    need_command openssl openssl
    need_command curl curl
    setup_machines
    mkdir -p "$CARGO_TARGET_DIR/tmp"
    work=$(mktemp -d "$CARGO_TARGET_DIR/tmp/ledgermq-package.XXXXXX")
    inside=""
    trap '[ -z "$inside" ] || kill -TERM "$(pgrep --parent "$inside")" || true; wait; rm -rf "$work"' EXIT
    trap 'exit 130' INT
    trap 'exit 143' TERM
    scripts/package.sh --no-image --out "$work/first"
    [ "$birth_only" = yes ] || scripts/package.sh --no-image --out "$work/second" --revision 2 >/dev/null
    mkdir "$work/pages"
    cp docs/*.md "$work/pages"
    unshare --net --mount --cgroup --pid --fork --kill-child --mount-proc "$script" --inside "$work" "${options[@]}" &
    inside=$!
    status=0
    wait "$inside" || status=$?
    inside=""
    exit "$status"
fi

### Inside the namespaces, as their first process.

config=/etc/ledgermq/ledgermq.toml
data=/var/lib/ledgermq/data

finish() {
    local status=$? n
    trap - EXIT
    for n in 1 2 3; do
        [[ $status -ne 0 && -e $work/$n/nspawn.pid ]] || continue
        tail -n 3 "$work/$n/console.log" >&2
        on "$n" 'journalctl --no-pager --lines 15 --unit "ledgermq*" | cut -c 1-400' >&2 || true
    done
    remove_network
    exit "$status"
}

# page PAGE HEADING: prints the first shell block under this heading of a page of the manual.
page() {
    awk -v heading="$2" '
        /^```/ { fenced = !fenced; printing = here && $0 == "```sh" && ++seen == 1; next }
        !fenced && /^#/ { sub(/^#+ /, ""); here = $0 == heading }
        printing { print; found = 1 }
        END { exit !found }' "$work/pages/${1#docs/}" || fail "$1 has no commands under \"$2\""
}

# follow N PAGE HEADING [SED]: runs the manual's commands on machine N. SED fills in the machine's values.
follow() {
    local commands
    commands=$(page "$2" "$3" | sed -e "${4:-}")
    on "$1" "$commands"
}

# operate N COMMANDS: like `on`, with the variables of the deployment's step 5.
operate() { on "$1" "$(page docs/deployment.md "5. Send a message" | grep '^export')"$'\n'"$2"; }

# give N FILE: copies a file into root's home on machine N.
give() { cp "$2" "$work/$1/root/root/"; }

# has_logged N UNIT PATTERN: whether the unit has logged such a line since the machine's boot.
has_logged() { on "$1" "journalctl --boot --unit $2 --output cat" | grep -E -- "$3" | tail -n 1 | cut -c 1-400 | grep .; }
unit_is() { [ "$(on "$1" "systemctl show --value --property $2 ledgermq")" = "$3" ]; }
node_pid() { pgrep --ns "$(init_of "$1")" --nslist pid --full '^/usr/bin/ledgermq broker'; }
identity() { on "$1" "grep '^cluster_id' $data/identity.toml"; }

copy_secrets() {
    local file
    for file in cluster-secret admin-password; do
        on 1 "cat /etc/ledgermq/$file" | on "$1" "umask 077; cat >/etc/ledgermq/$file"
    done
}
configure() { follow "$1" docs/deployment.md "3. Write the config" "s/mq-1/mq-$1/"; }
start() {
    follow "$1" docs/deployment.md "4. Start the servers" 2>"$work/start.log" || fail "machine $1: $(cat "$work/start.log")"
}

# Runs a tool as an application on a fourth machine would.
client() {
    env -i "$work/client/usr/bin/ledgermq" "$@" --namesrv 10.0.0.1:9876,10.0.0.2:9876,10.0.0.3:9876 \
        --user shop --password-file "$work/shop-password"
}

# Sends 30 messages, and then reads all messages that were ever acknowledged.
check_messages() {
    operate 2 'ledgermq admin health --all-members --wait 3m' >/dev/null
    seq -f "$1-%g" 30 >"$work/batch"
    client produce --topic Shop <"$work/batch" >/dev/null
    cat "$work/batch" >>"$work/acknowledged"
    client consume --topic Shop | awk '{ print $NF }' | sort -u >"$work/read"
    local lost
    lost=$(sort -u "$work/acknowledged" | comm -23 - "$work/read" | wc -l)
    [ "$lost" -eq 0 ] || fail "BROKEN PROMISE: $lost acknowledged messages are lost after the step $1"
    [ "$(identity 1 && identity 2 && identity 3)" = "$founded"$'\n'"$founded"$'\n'"$founded" ] ||
        fail "BROKEN PROMISE: the cluster was founded again in the step $1"
    say "ok $1, at $SECONDS s: $(wc -l <"$work/acknowledged") acknowledged, 0 lost"
}

# Kills node 2 as it renames its birth mark into place. The seeds have agreed on the ids by then.
arm_kill() {
    strace --follow-forks --attach "$(node_pid 2)" --trace-path "$config.born.new" \
        --inject='/^rename:signal=KILL' --output "$work/strace.log" 2>"$work/strace.err" &
    until_done "strace to attach" grep -qs attached "$work/strace.err"
}

birth() {
    local n from=$SECONDS
    for n in 1 2 3; do
        give "$n" "$work"/first/*.deb
        follow "$n" docs/deployment.md "1. Install the program" >"$work/apt.log" 2>&1 || fail "$(cat "$work/apt.log")"
    done
    on 3 'systemctl start ledgermq' 2>/dev/null && fail "a node has started with the sample config"
    unit_is 3 ActiveState failed || fail "a node with an invalid config is restarted"
    follow 1 docs/deployment.md "2. Create two secrets"
    copy_secrets 2
    copy_secrets 3
    for n in 1 2 3; do configure "$n"; done
    start 1
    start 2
    for n in 1 2; do until_done "node $n to name the missing seed" has_logged "$n" ledgermq 'wait.*10\.0\.0\.3'; done
    sleep "$late_s"
    for n in 1 2; do
        unit_is "$n" NRestarts 0 || fail "node $n has exited while it waited"
        on "$n" "test ! -e $data/identity.toml" || fail "BROKEN PROMISE: node $n was born without the third seed"
    done
    [ "$kills" = no ] || arm_kill
    local last=$SECONDS
    start 3
    if [ "$kills" = yes ]; then
        until_done "the kill of node 2" has_logged 2 ledgermq 'status=9/KILL'
    fi
    follow 1 docs/deployment.md "5. Send a message" | tee "$work/first-message"
    grep -q 'order 42 paid' "$work/first-message" || fail "the first message was not read"
    say "first message $((SECONDS - from)) s after the first installation, $((SECONDS - last)) s after the last start"
    founded=$(identity 1)
}

create_user() {
    say "password-of-shop" >"$work/shop-password"
    give 1 "$work/shop-password"
    operate 1 'ledgermq admin user create shop --new-password-file shop-password
        ledgermq admin acl allow shop Pub,Sub Topic:Shop Group:TOOLS_CONSUMER
        ledgermq admin topic create Shop' >/dev/null
    local words
    words=$(env -i "$work/client/usr/bin/ledgermq" produce --namesrv 10.0.0.1:9876 --topic Shop hello 2>&1) &&
        fail "BROKEN PROMISE: a client without a user has sent"
    [[ $words == *"username cannot be null"* ]] || fail "a client without a user got: $words"
}

start_console() {
    local url=http://10.0.0.1:9885
    follow 1 docs/packages.md "The web console" 2>"$work/start.log" || fail "the console: $(cat "$work/start.log")"
    until_done "the console to ask for a user" console_answers 401 "$url"
    until_done "the console to serve a user" console_answers 200 "$url" \
        --user "admin:$(on 1 'cat /etc/ledgermq/admin-password')"
}

# issue NAME: makes a self-signed certificate in machine 1's folder /root/NAME, as certbot names it.
issue() {
    local folder="$work/1/root/root/$1"
    mkdir "$folder"
    openssl req -x509 -newkey ed25519 -nodes -subj "/CN=$1" -addext basicConstraints=CA:FALSE \
        -keyout "$folder/privkey.pem" -out "$folder/fullchain.pem" 2>/dev/null
}
shows_certificate() { openssl s_client -connect "10.0.0.1:$1" </dev/null 2>/dev/null | grep "^subject=CN *= *$2" >/dev/null; }

# Runs the manual's hook for certbot, whose files only root can read at first.
renew_certificate() {
    local before port
    issue first
    issue second
    on 1 "cp $config without-tls.toml; cp first/privkey.pem /etc/ledgermq/server.key
        cp first/fullchain.pem /etc/ledgermq/server.pem
        printf '%s\n' [tls] 'cert = \"/etc/ledgermq/server.pem\"' 'key = \"/etc/ledgermq/server.key\"' >>$config
        systemctl restart ledgermq-namesrv ledgermq"
    for port in 9876 10911; do until_done "the first certificate at port $port" shows_certificate "$port" first; done
    before=$(node_pid 1)
    on 1 "RENEWED_LINEAGE=second; $(page docs/tls.md "Renew a certificate")"
    for port in 9876 10911; do until_done "the second certificate at port $port" shows_certificate "$port" second; done
    on 1 'echo damaged >/etc/ledgermq/server.key; systemctl reload ledgermq' 2>/dev/null &&
        fail "a reload has accepted a damaged key"
    [ "$(node_pid 1)" = "$before" ] || fail "a reload has ended the node"
    on 1 "cp without-tls.toml $config; systemctl restart ledgermq-namesrv ledgermq"
}

main_pid() { on 1 "systemctl show --value --property MainPID $1"; }
runs_anew() { [[ $(main_pid "$1") != @(0|"$2") ]]; }

# Sends signals that do not come from systemd to the servers of machine 1.
stray_signals() {
    local unit before
    operate 2 'ledgermq admin health --all-members --wait 3m' >/dev/null
    for unit in ledgermq ledgermq-namesrv; do
        before=$(main_pid "$unit")
        on 1 "kill -HUP $before"
        until_done "$unit to log SIGHUP" has_logged 1 "$unit" 'SIGHUP: changed' >/dev/null
        [ "$(main_pid "$unit")" = "$before" ] || fail "SIGHUP has ended $unit"
        on 1 "kill -INT $before"
        until_done "$unit to restart after an exit with status 0" runs_anew "$unit" "$before"
    done
}

# Kills the node of machine 1, first after a long run and then three times just after its start.
crashes() {
    local before from waits=()
    # The start script forgets a start after 10 s.
    sleep 10
    for _ in 1 2 3 4; do
        before=$(main_pid ledgermq) from=$(date +%s%3N)
        on 1 "kill -KILL $before"
        until_done "the node to restart" runs_anew ledgermq "$before"
        until_done "the node to run" unit_is 1 SubState running
        waits+=($(($(date +%s%3N) - from)))
    done
    say "a killed node ran again after ${waits[*]} ms"
    on 1 'grep -q " [1248]$" /run/ledgermq/last-start' || fail "repeated crashes get no pause"
}

# spares_servers N: whether needrestart would leave both units of machine N alone, and no other unit.
# needrestart runs its config files as Perl, and matches each unit against the keys of override_rc.
spares_servers() {
    local spared
    # shellcheck disable=SC2016
    spared=$(on "$1" 'cat /etc/needrestart/conf.d/*.conf' | perl -e '
        my %nrconf; eval join "", <STDIN>; die $@ if $@;
        for my $unit (@ARGV) { print "$unit " if grep { $unit =~ $_ && !$nrconf{override_rc}{$_} } keys %{$nrconf{override_rc}} }
    ' ledgermq.service ledgermq-namesrv.service ledgermq-shop.service)
    [ "$spared" = "ledgermq.service ledgermq-namesrv.service " ]
}

send_until_told() {
    local n=0
    while [ ! -e "$work/enough" ]; do
        client produce --topic Shop "load-$((++n))" >/dev/null
        say "load-$n" >>"$work/acknowledged"
        sleep 0.3
    done
}

upgrade() {
    local n before load
    send_until_told &
    load=$!
    for n in 1 2 3; do
        on "$n" 'rm ledgermq_*.deb'
        give "$n" "$work"/second/*.deb
        before=$(node_pid "$n")
        operate "$n" "$(page docs/upgrading.md "With the package" | head -n 1)" >"$work/apt.log" 2>&1 ||
            fail "$(cat "$work/apt.log")"
        [ "$(node_pid "$n")" = "$before" ] || fail "the upgrade of the package has restarted node $n"
        grep -q 'still runs the previous program' "$work/apt.log" || fail "the upgrade does not ask for a restart"
        operate "$n" "$(page docs/upgrading.md "With the package" | tail -n +2)" >/dev/null
        [ "$(node_pid "$n")" != "$before" ] || fail "node $n was not restarted"
    done
    touch "$work/enough"
    wait "$load" || fail "a send has failed during the upgrade"
}

# Machine 1 has its data disk in /etc/fstab. The disk appears once the file /srv/spun-up exists.
add_slow_disk() {
    local root="$work/1/root"
    mkdir "$root/srv/disk"
    touch "$root/srv/spun-up"
    say "/srv/disk $data none bind,nofail,x-systemd.requires=slow-disk.service" >>"$root/etc/fstab"
    printf '%s\n' '[Unit]' DefaultDependencies=no '[Service]' Type=oneshot RemainAfterExit=yes \
        'ExecStart=sh -c "until test -e /srv/spun-up; do sleep 0.3; done"' >"$root/etc/systemd/system/slow-disk.service"
}

# All three machines boot without their data. No fstab announces the disks of machines 2 and 3.
power_cut() {
    local n
    power_off 1 2 3
    rm "$work/1/root/srv/spun-up"
    for n in 2 3; do mv "$work/$n/root$data" "$work/$n/root/srv/disk"; done
    for n in 1 2 3; do boot "$n"; done
    for n in 2 3; do until_done "node $n to miss its disk" has_logged "$n" ledgermq 'holds no data'; done
    unit_is 1 ActiveState inactive || fail "node 1 has started before its disk was mounted"
    on 1 'touch /srv/spun-up'
    for n in 2 3; do on "$n" "mount --bind /srv/disk $data"; done
}

# The new machine has the address of the lost one, and gets the program from the tar archive.
replace() {
    destroy 3
    create 3
    boot 3
    give 3 "$work"/second/*.tar.gz
    follow 3 docs/packages.md "Install the tarball" 2>/dev/null
    spares_servers 3 || fail "needrestart would restart the servers of the tar archive"
    copy_secrets 3
    configure 3
    start 3
    until_done "the new node to say how it joins" has_logged 3 ledgermq 'admin join'
    on 3 "runuser -u ledgermq -- ledgermq admin join replace -c $config"
    until_done "the new node to join" has_logged 3 ledgermq 'this node has joined'
}

add_group() {
    operate 1 "$(page docs/add-group.md "1. Add the Raft group")" >/dev/null
    operate 1 'ledgermq admin health --all-members --wait 3m' | grep 'groups: 4' || fail "the new group is missing"
}

purge_and_return() {
    on 1 'apt-get purge --yes ledgermq' | grep 'keeps its data' || fail "the purge does not say that the data stays"
    ! node_pid 1 >/dev/null || fail "the node outlives its package"
    ! on 1 'systemctl --quiet is-active ledgermq-console' || fail "the console outlives its package"
    follow 1 docs/deployment.md "1. Install the program" >/dev/null 2>&1
    configure 1
    start 1
}

make_network "$work"
trap finish EXIT
trap 'exit 143' TERM
dpkg-deb --extract "$work"/first/*.deb "$work/client"
for file in THIRD-PARTY-NOTICES deploy/monitoring/{alerts,rocketmq-names}.yml; do
    [ -s "$work/client/usr/share/doc/ledgermq/$file" ] || fail "the package lacks $file"
done
for n in 1 2 3; do create "$n"; done
add_slow_disk
for n in 1 2 3; do boot "$n"; done

birth
on 1 'systemd-analyze verify --man=no ledgermq.service ledgermq-namesrv.service ledgermq-console.service'
on 1 'systemd-analyze security --threshold=20 ledgermq.service ledgermq-namesrv.service ledgermq-console.service' |
    grep Overall
spares_servers 1 || fail "needrestart would restart the servers of the Debian package"
create_user
check_messages birth
[ "$birth_only" = no ] || exit 0
start_console
renew_certificate
check_messages renewal
stray_signals
crashes
check_messages signals
upgrade
check_messages upgrade
reboot_machine 1
check_messages reboot
power_cut
check_messages power-cut
replace
check_messages replacement
add_group
check_messages new-group
purge_and_return
check_messages purge
