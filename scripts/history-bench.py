#!/usr/bin/env python3
"""Runs `scripts/measure.py history`, with options that vary its method.

The part `cost` compares the nodes' processor time per message with and without a store. The part `growth`
measures memory, start time and a replay. `--program PATH --shrink 16` tries the script with any build.
"""

from pathlib import Path

from measuring import runner
from measuring.history import PARTS, History
from measuring.programs import executable

parser = runner.parser(__doc__)
add = parser.add_argument
add("--only", choices=PARTS, help="measure only this part")
add("--program", type=executable, metavar="PATH", help="program to measure (built from this clone)")
add("--shrink", type=int, choices=(1, 4, 16), help="divide all sizes by this number, for a trial (1)")
add("--dir", type=Path, help="folder on the disk to measure (/var/tmp)")
add("--base-port", type=int, metavar="PORT", help="first of 300 ports (27000)")
history = History(**vars(parser.parse_args()))
runner.run(history, is_trial=history.shrink > 1)
