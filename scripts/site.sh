#!/usr/bin/env bash
# Builds the manual as a site with a search, and installs its tools first. Open index.html in a
# browser, or serve the folder under any path.
#
#   scripts/site.sh --out FOLDER [--strict]
#
#   --out FOLDER   a new or empty folder, or an earlier site, which is replaced. Its dot files,
#                  such as .git, and its file CNAME stay
#   --strict       fail on a warning, such as a dead link or a page that docs/README.md does not list
#
# More: docs/internals/manual.md.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/setup.sh
. scripts/lib/site.sh

out='' options=()
while [ "$#" -gt 0 ]; do
    case "$1" in
        --out)
            [ -n "${2:-}" ] || fail "--out needs a folder"
            out=$(from_caller "$2")
            shift
            ;;
        --strict) options+=(--strict) ;;
        -h | --help)
            usage scripts/site.sh
            exit 0
            ;;
        *) fail "unknown option $1 (see --help)" ;;
    esac
    shift
done
[ -n "$out" ] || fail "name the site's folder with --out FOLDER"

# replaced ACTION...: runs find on what a new site replaces. The other entries belong to whoever publishes the site.
replaced() { find "$out" -mindepth 1 -maxdepth 1 ! -name '.*' ! -name CNAME "$@"; }

[ ! -e "$out" ] || [ -d "$out" ] || fail "$out is no folder: name a new or an empty folder"
if [ -e "$out" ] && [ ! -e "$out/_static/search-sections.js" ] && [ -n "$(replaced -print)" ]; then
    fail "$out exists and is no site: name a new or an empty folder"
fi

setup_site_generator
setup_site_search
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# -S hides the machine's own Python packages, so that only the pinned ones take part.
PYTHONPATH=$site_generator python3 -B -S scripts/manual/build_site.py "${options[@]}" "$site_search" "$work"
mkdir -p "$out"
replaced -exec rm -rf {} +
cp -R "$work/site/." "$out"
chmod a+rX "$out"
replaced -exec chmod -R a+rX {} +
say "the manual is at $out/index.html"
