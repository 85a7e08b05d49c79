# Builds and runs the program for amd64 or arm64, on a machine of either kind. Source it after
# scripts/lib/setup.sh, in the repository's root:
#
#   use_architecture arm64
#   build_for_architecture optimised    # sets $built
#   "${emulator[@]}" "$built" --version
# shellcheck shell=bash
# shellcheck disable=SC2034,SC2154 # Its callers read its variables, and scripts/lib/setup.sh sets $missing.

# Prints Debian's name for this machine's architecture.
own_architecture() { dpkg --print-architecture 2>/dev/null || uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/'; }

# use_architecture amd64|arm64: installs the tools to pack a program of that architecture, and sets:
#
#   $architecture   Debian's name                             arm64
#   $processor      the kernel's name                         aarch64
#   $rust_target    Rust's name                               aarch64-unknown-linux-gnu
#   $tool_prefix    the start of the names of gcc and strip   aarch64-linux-gnu-
#   $emulator       the command that runs the program         qemu-aarch64-static
#
# The last three are empty for this machine's own architecture.
use_architecture() {
    architecture=$1 rust_target='' tool_prefix='' emulator=()
    if [ "$architecture" = "$(own_architecture)" ]; then
        processor=$(uname -m)
        return
    fi
    case "$architecture" in
        amd64) processor=x86_64 ;;
        arm64) processor=aarch64 ;;
        *) fail "the architecture is amd64 or arm64, not '$architecture'" ;;
    esac
    rust_target="$processor-unknown-linux-gnu"
    tool_prefix="$processor-linux-gnu-" emulator=("qemu-$processor-static")
    need_command "${tool_prefix}strip" "binutils-${processor/_/-}-linux-gnu"
    need_command "${emulator[0]}" qemu-user-static
    # The image takes these libraries. The cross compiler's own copies get no security updates.
    need_file "libgcc for $architecture|libgcc-s1:$architecture" "/lib/$processor-linux-gnu/libgcc_s.so.1"
    if [ "${#missing[@]}" -gt 0 ] && command -v dpkg >/dev/null 2>&1; then
        as_root dpkg --add-architecture "$architecture"
    fi
    install_missing
}

# build_for_architecture optimised|quick: builds the program, and sets $built. An optimised program
# has cargo's profile `packaged`.
build_for_architecture() {
    local folder=packaged
    [ "$1" = optimised ] || folder=debug
    compile_for_architecture "$1" || fail "the program does not build for $architecture"
    built="$CARGO_TARGET_DIR/${rust_target:+$rust_target/}$folder/ledgermq"
}

# Runs in a shell of its own, so that the next architecture does not get this one's RocksDB.
compile_for_architecture() (
    # The crates with C code watch this variable, so each commit would compile everything again.
    unset SOURCE_DATE_EPOCH
    options=()
    if [ -n "$rust_target" ]; then
        need_command "${tool_prefix}g++" "g++-${processor/_/-}-linux-gnu"
        # A library that the caller has named is one for this machine.
        unset ROCKSDB_LIB_DIR
        options=(--target "$rust_target" --config "target.$rust_target.linker='${tool_prefix}gcc'")
    fi
    setup_build "$1" "$tool_prefix"
    if [ -n "$rust_target" ] && [ ! -d "$(rustc --print target-libdir --target "$rust_target")" ]; then
        rustup target add "$rust_target" || fail "install Rust's standard library for $rust_target"
    fi
    if [ "$1" = quick ]; then
        build_lightly_optimised "${options[@]}"
    else
        cargo build --locked --profile packaged -p ledgermq "${options[@]}"
    fi
)
