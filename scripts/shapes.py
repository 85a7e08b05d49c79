#!/usr/bin/env python3
"""Runs `scripts/measure.py shapes` with further parts, or only some parts.

It compares LedgerMQ with itself in other shapes of the cluster and of the load. The part `backlog` needs 20 GiB
of free disk. That part also needs root, because it limits the nodes' memory.
"""

from pathlib import Path

from measuring import runner
from measuring.programs import executable
from measuring.shapes import PARTS, Shapes

parser = runner.parser(__doc__)
add = parser.add_argument
add("parts", nargs="*", default=[], metavar="PART", help=f"some of {', '.join(PARTS)} (all)")
add("--program", type=executable, metavar="PATH", help="program to measure (built from this clone)")
add("--released", type=executable, metavar="PATH", help="last release (built from git's history)")
add("--dir", type=Path, help="folder on the disk to measure (/var/tmp)")
add("--base-port", type=int, metavar="PORT", help="first of 200 ports (27000)")
options = vars(parser.parse_args())
parts = tuple(options.pop("parts"))
if unknown := set(parts) - set(PARTS):
    parser.error(f"'{min(unknown)}' is not one of {', '.join(PARTS)}")
runner.run(Shapes(parts=parts or tuple(PARTS), **options))
