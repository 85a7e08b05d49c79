"""The parts of scripts/measure.py.

runner -> a measurement -> lab -> report -> page
(checks)  (loads, turns)   (servers) (tables) (the result file, docs/performance.md)

The measurements are sending, shapes, failover, java_failover, console, migration, history and grpc.
"""
