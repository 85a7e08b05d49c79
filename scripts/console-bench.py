#!/usr/bin/env python3
"""Runs `scripts/measure.py console`, with options that vary its method. It measures what the web console costs."""

from pathlib import Path

from measuring import runner
from measuring.console import Console
from measuring.programs import executable

parser = runner.parser(__doc__)
add = parser.add_argument
add("--program", type=executable, metavar="PATH", help="program to measure (built from this clone)")
add("--count", type=int, metavar="N", help="number of topics, and of consumer groups (10000)")
add("--turns", type=int, metavar="N", help="turns of each case (3)")
add("--seconds", dest="turn_s", type=int, help="length of a turn (40)")
add("--dir", type=Path, help="folder for the cluster's data (/var/tmp)")
add("--base-port", type=int, metavar="PORT", help="first of 100 ports (27000)")
runner.run_leniently(Console(**vars(parser.parse_args())))
