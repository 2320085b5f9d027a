"""Unit tests of the checkers. In tests/lab, run `python3 -B -m unittest`, which needs no root."""
