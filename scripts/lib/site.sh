# Installs the tools of the manual's site. Source scripts/lib/setup.sh first.
# shellcheck shell=bash

# Installs Sphinx and its theme, and sets $site_generator to their folder.
setup_site_generator() {
    local pins=scripts/manual/requirements.txt version work
    setup_python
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

# Fetches MiniSearch, the library of the site's search, and sets $site_search to its folder.
setup_site_search() {
    local version=7.3.1 work checksum
    # The value of `npm view minisearch@VERSION dist.integrity`.
    local integrity=sha512-PHbUnQHWWtgycm0byUZIAODhn3cHUinXOsz6vbjUb4N6gdOy03H/F5ml6LWirhcsvEBAiq1Sd/7Ircy7wATENw==
    site_search="$LEDGERMQ_TOOLS/minisearch-$version"
    [ -d "$site_search" ] && return
    need_command npm npm
    install_missing
    checksum=$(base64 -d <<<"${integrity#sha512-}" | od -An -v -tx1 | tr -d ' \n')
    work="$site_search.$$"
    mkdir -p "$work"
    (
        cd "$work" || exit
        npm pack --loglevel error "minisearch@$version" >/dev/null || fail "npm could not fetch minisearch $version"
        [ "$(sha512sum <"minisearch-$version.tgz")" = "$checksum  -" ] ||
            fail "minisearch $version has another checksum than scripts/lib/site.sh names: check npm's registry"
        tar -xf "minisearch-$version.tgz" --no-same-owner package/{LICENSE.txt,package.json,dist/umd/index.js}
    ) || {
        rm -rf "$work"
        exit 1
    }
    mv -T "$work/package" "$site_search" 2>/dev/null || true
    rm -rf "$work"
}
