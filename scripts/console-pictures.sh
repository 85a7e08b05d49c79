#!/usr/bin/env bash
# Takes pictures of every page of the web console: in both languages and themes, on a phone, and of
# an empty and a busy cluster. Then updates the README's picture. Run it as root.
#
#   scripts/console-pictures.sh FOLDER
set -euo pipefail
[ "$#" -eq 1 ] || { echo "usage: scripts/console-pictures.sh FOLDER" >&2 && exit 2; }
mkdir -p "$1"
pictures=$(realpath "$1")
cd "$(dirname "$0")/.."
. scripts/lib/setup.sh

need_file "a Chinese font|fonts-noto-cjk" "/usr/share/fonts/*/noto/NotoSansCJK*"
install_missing
PICTURES=$pictures scripts/test.sh --drills console::a_browser_goes_through_every_page
cp "$pictures/cluster-after-a-kill.png" docs/console.png
