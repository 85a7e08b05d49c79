"""The parts of scripts/measure.py.

runner -> a measurement -> lab ----> report -> entries ---------> page
(checks)  (loads, turns)   (servers) (tables)  (the result file)  (the README and the manual)

scripts/measure.py lists the measurements.
"""
