"""Compares the sends of LedgerMQ with those of other brokers.

comparison -> systems -> generator -> results -> tables
(order)       (start)    (measure)    (all turns) (show)
"""
