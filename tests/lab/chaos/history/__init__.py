"""The history of a run: what the lab did, and what its clients saw.

The lab writes the history and the checkers read it. This package depends on neither.
"""
