"""Re-checks the histories of earlier runs as one set. Does not need root.

Exits with 1 if a promise was violated, and with 0 otherwise.
"""

import argparse
from pathlib import Path

from chaos import report
from chaos.history import file
from chaos.history.index import History
from chaos.verdict import has_passed, judge


def main() -> int:
    parser = argparse.ArgumentParser(prog="run chaos-check", description=__doc__)
    parser.add_argument("folders", type=Path, nargs="+", metavar="DIR", help="kept by `run chaos`")
    folders = parser.parse_args().folders
    histories = [History(file.read(folder / file.FILE_NAME)) for folder in folders]
    verdicts = judge(histories)
    print(report.as_text(verdicts, histories))
    return 0 if has_passed(verdicts) else 1
