#!/usr/bin/env bash
# Another name for `scripts/measure.py --tests [--times N] [NAME...]`, which runs the tests that only
# print figures.
exec "$(dirname "$0")/measure.py" --tests "$@"
