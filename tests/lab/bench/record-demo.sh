#!/usr/bin/env bash
# Records `chisme demo` for the README, as an animated SVG.
# Needs `pip install termtosvg 'setuptools<80'`.
set -euo pipefail
root=$(cd "$(dirname "$0")/../../.." && pwd)
termtosvg "$root/crates/chisme-book/src/demo.svg" --command "${CHISME:-$root/target/release/chisme} demo" \
    --screen-geometry 100x24 --template window_frame --min-frame-duration 100 --max-frame-duration 2500 --loop-delay 3000
