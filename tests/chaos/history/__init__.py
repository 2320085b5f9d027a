"""The history of a run: what the lab did, and what its clients saw.

The lab writes the history and the promises read it. This package knows neither of them.
"""
