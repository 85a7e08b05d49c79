# Installs the generator of the manual's site. Source scripts/lib/setup.sh first.
# shellcheck shell=bash

# Installs Sphinx and its theme, and sets $site_generator to their folder.
setup_site_generator() {
    local pins=scripts/manual/requirements.txt version work
    need_command python3 python3
    python3 -m pip --version >/dev/null 2>&1 || missing+=("Python's pip|python3-pip")
    install_missing
    python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' ||
        fail "$(python3 --version) is too old for the manual's generator: put Python 3.11 or later into PATH"
    version=$(sha256sum <"$pins" | cut -c 1-12)-$(python3 -c 'import sys; print(sys.implementation.cache_tag)')
    site_generator="$LEDGERMQ_TOOLS/sphinx-$version"
    [ -d "$site_generator" ] && return
    work="$site_generator.$$"
    PIP_ROOT_USER_ACTION=ignore python3 -m pip install -q --no-deps --only-binary :all: --target "$work" -r "$pins" || {
        rm -rf "$work"
        fail "pip could not install the packages of $pins"
    }
    # Install the folder atomically. If another run was faster, its folder is used.
    mv -T "$work" "$site_generator" 2>/dev/null || rm -rf "$work"
}
