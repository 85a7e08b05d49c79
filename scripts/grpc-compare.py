#!/usr/bin/env python3
"""Runs a trial of `scripts/measure.py grpc`, with options that vary its method.

It compares LedgerMQ with Apache RocketMQ's proxy under the official Java gRPC client. The exit status is 0 only
if LedgerMQ lost no message and accepted every receipt. docs/internals/measurements.md explains the method.
"""

import tempfile
from pathlib import Path

from measuring import runner
from measuring.grpc import Grpc
from measuring.programs import executable

parser = runner.parser(__doc__)
add = parser.add_argument
add("--ledgermq", dest="program", type=executable, help="measure this program, which should be a release build")
add("--rocketmq", dest="with_rocketmq", action="store_true", default=False, help="measure Apache RocketMQ 5.4.0")
add("--window", dest="window_s", type=float, default=5, help="length of a window; 0 skips the rates (5)")
add("--warm-up", dest="warm_up_s", type=float, default=45, help="warm-up of the client on LedgerMQ (45)")
add("--kills", type=int, default=50, metavar="N", help="kills of LedgerMQ's leader; 0 skips them (50)")
add("--rocketmq-warm-up", dest="rocketmq_warm_up_s", type=float, help="warm-up of RocketMQ and its client (180)")
add("--rocketmq-kills", type=int, default=5, metavar="N", help="kills of RocketMQ's leader; 0 skips them (5)")
add("--json", type=Path, metavar="FILE", help="also write the figures to this file")
options = vars(parser.parse_args())
if "program" not in options and not options["with_rocketmq"]:
    parser.error("give --ledgermq PROGRAM, --rocketmq, or both")
runner.run(Grpc(with_ledgermq="program" in options, dir=Path(tempfile.gettempdir()), **options), is_trial=True)
