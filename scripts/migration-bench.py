#!/usr/bin/env python3
"""Runs `scripts/measure.py migration`, with options that vary its method. It measures a copy from RocketMQ."""

from pathlib import Path

from measuring import runner
from measuring.migration import Migration
from measuring.programs import executable

parser = runner.parser(__doc__)
add = parser.add_argument
add("--program", type=executable, metavar="PATH", help="program to measure (built from this clone)")
add("--count", type=int, metavar="N", help="number of messages of 1 KiB (1000000)")
add("--turns", type=int, metavar="N", help="turns of each reader (3)")
add("--dir", type=Path, help="folder for the data of both sides (/var/tmp)")
add("--base-port", type=int, metavar="PORT", help="first of 200 ports (27000)")
runner.run_leniently(Migration(**vars(parser.parse_args())))
