# The parts of `scripts/compose-test.sh --build`: an engine that can run the Dockerfile's stages
# without an image registry. Source this file after scripts/lib/containers.sh.
# shellcheck shell=bash disable=SC2154 # $work comes from scripts/lib/containers.sh.

base_image=$(awk '$1 == "FROM" && $NF == "build" { print $2 }' Dockerfile)
site_image=$(awk '$1 == "FROM" && $NF == "site" { print $2 }' Dockerfile)
base_files="$HOME/.cache/ledgermq/${base_image/:/-}"
plugins="$LEDGERMQ_TOOLS/compose/bin"

# Installs the engine and its plugins, and downloads the files of the base image once.
setup_first_build() {
    setup_rust
    setup_python
    need_command dockerd docker.io
    need_command docker docker.io
    need_command ip iproute2
    need_command iptables iptables
    need_command debootstrap debootstrap
    need_command slirp4netns slirp4netns
    install_missing
    if [ ! -x "$plugins/docker-buildx" ]; then
        quietly command -v micromamba || fail "install micromamba, or put docker-compose and docker-buildx into $plugins"
        say "installing Compose and Buildx from conda-forge"
        # These versions still work with the engine of Debian 12.
        micromamba create --yes --quiet --prefix "${plugins%/bin}" --channel conda-forge docker-compose=2.40 docker-buildx=0.19
    fi
    [ -d "$base_files" ] || make_base_files
}

# Makes a substitute for Rust's official image, from Debian's packages and this machine's Rust. It
# has only packages that the official image has too.
make_base_files() {
    local tag=${base_image#rust:} root="$base_files.$$" rust
    [[ $(rustc --version) == "rustc ${tag%-*}."* ]] || fail "the image $base_image needs Rust ${tag%-*} on this machine"
    say "downloading Debian for the image $base_image, once"
    mkdir -p "$root"
    debootstrap --variant=minbase --include=ca-certificates,g++,make "${tag#*-}" "$root" >"$base_files.log" 2>&1 ||
        fail "debootstrap has failed: see $base_files.log"
    rm "$root"/var/cache/apt/archives/*.deb
    rust=$(rustc --print sysroot)
    mkdir "$root/usr/local/cargo"
    cp -a "$rust/bin" "$rust/lib" "$root/usr/local/cargo"
    # Cargo must trust a proxy that this machine trusts.
    cp -L /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs"
    mv -T "$root" "$base_files" 2>/dev/null || rm -rf --one-file-system "$root"
}

# Makes a substitute for Python's official image: the base image with this machine's Python.
make_site_image() {
    printf '%s\n' "FROM $base_image" "COPY . /python" "ENV PATH=/python/bin:\$PATH" |
        docker build --quiet --tag "$site_image" --file - "$(python3 -c 'import sys; print(sys.base_prefix)')" >/dev/null
}

# start_building_engine NETWORK: starts an engine that has only the base images. Its containers
# download through the network namespace in the file NETWORK, whose loopback ports stay closed.
start_building_engine() {
    nsenter --net="$1" slirp4netns --configure --disable-host-loopback --netns-type=path "/proc/$$/ns/net" uplink \
        >"$work/uplink.log" 2>&1 &
    until_done "a route to the package servers" says default ip route

    export DOCKER_CONFIG="$work/client"
    mkdir -p "$DOCKER_CONFIG/cli-plugins"
    ln -s "$plugins"/docker-{compose,buildx} "$DOCKER_CONFIG/cli-plugins"
    # New installations have the containerd image store. Engines before 24 ignore the key.
    say '{"features": {"containerd-snapshotter": true}}' >"$work/engine.json"
    # No proxy listens at this address, so the engine itself reaches no registry.
    HTTPS_PROXY=http://127.0.0.1:9 start_docker --config-file "$work/engine.json" --dns 10.0.2.3
    unset DOCKER_BUILDKIT

    tar --create --directory "$base_files" . | docker import --change 'ENV CARGO_HOME=/usr/local/cargo' \
        --change 'ENV PATH=/usr/local/cargo/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin' \
        - "$base_image" >/dev/null
    make_site_image
    say "$(docker info --format 'Docker {{.ServerVersion}} with {{.Driver}}'), Compose $(docker compose version --short)"
}
