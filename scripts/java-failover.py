#!/usr/bin/env python3
"""Runs a trial of `scripts/measure.py java-failover`, with options that vary its method.

It measures how long the official Java client gets no acknowledgement after SIGKILL of a leader.

The script after --rocketmq steers Apache RocketMQ in DLedger mode. That script has the commands
`start DIR PORT`, `pids DIR`, `start-broker DIR I` and `stop DIR`.
"""

import tempfile
from pathlib import Path

from measuring import runner
from measuring.java_failover import METHODS, JavaFailover
from measuring.programs import executable

parser = runner.parser(__doc__)
add = parser.add_argument
add("--ledgermq", dest="program", type=executable, help="measure a cluster of this program's `dev`")
add("--rocketmq", dest="rocketmq_script", help="measure the cluster of this script")
add("--groups", type=int, metavar="N", help="LedgerMQ's Raft groups (1)")
add("--mode", choices=METHODS, help="one thread per queue, or the client's own choice and retries (pinned)")
add("--threads", type=int, metavar="N", help="senders in the mode sync (4)")
add("--poll-ms", type=int, metavar="N", help="interval of route polls; the client's default is 30000 (1000)")
add("--kills", type=int, metavar="N", help="number of kills; each waits until all nodes serve again (20)")
add("--calm", dest="calm_s", type=float, help="pause between two kills (3)")
add("--base-port", type=int, metavar="PORT", help="first port of the cluster (38000)")
add("--json", type=Path, metavar="FILE", help="also write the figures to this file")
options = vars(parser.parse_args())
if ("program" in options) == ("rocketmq_script" in options):
    parser.error("give --ledgermq or --rocketmq")
runner.run(JavaFailover(dir=Path(tempfile.gettempdir()), **options), is_trial=True)
