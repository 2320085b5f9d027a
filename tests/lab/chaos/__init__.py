"""Real agents under random faults, and the checkers of their history. See README.md."""
