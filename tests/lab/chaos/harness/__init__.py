"""Runs real agents under random faults and records a history for `promises` to check."""
