"""Runs real agents under random faults and records a history. It judges nothing."""
