"""The parts of scripts/compare.py.

programs -> systems -> turns -> results -> tables, chart
(build)     (start)    (measure) (the JSON) (show)
"""
