"""Unit tests of the checkers. They need no root: `python3 -B -m unittest` in tests/chaos."""
