"""Runs real agents under random faults, and checks the documented guarantees. Needs root.

CHISME_BIN names the program under test (default: target/debug/chisme).
Exit status: 0 if no promise broke; 1 if one did, if the run could not be completed, or if a run of
600 s or more left a promise unexercised; 2 if the test cannot run here.
See tests/lab/chaos/README.md.
"""

import argparse
import json
import os
import random
import shlex
import shutil
import signal
import sys
import tempfile
from pathlib import Path

from chaos import prerequisites
from chaos import report
from chaos.history import file
from chaos.history.entries import Fault
from chaos.history.index import History
from chaos.harness.options import Options
from chaos.harness.rounds import run_rounds
from testbed import sandbox
from chaos.verdict import has_passed, judge, not_exercised

PROGRAM_VARIABLES = ("CHISME_BIN", "CHISME_OLD_BIN", "CHISME_LEADER_BIN")


def main() -> int:
    arguments = parse_arguments()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, exit_on_signal)
    try:
        prerequisites.check_system()
        programs = prerequisites.find_programs()
        folder = create_folder(arguments.keep)
    except (prerequisites.CannotRun, OSError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 2

    options = Options(
        seed=random.randrange(1_000_000) if arguments.seed is None else arguments.seed,
        seconds=arguments.seconds,
        nodes=arguments.nodes,
        faults=arguments.faults,
        single_share=arguments.single_share,
        spread=arguments.spread,
        spare=arguments.spare,
        programs=programs,
        folder=folder,
    )
    keep_folder = arguments.keep is not None
    try:
        icmp = "no ICMP" if options.drops_icmp() else "ICMP passes"
        settings = "mixed settings" if options.mixes_settings() else "default settings"
        history = "an old cluster" if options.is_old_cluster() else "a new cluster"
        print(f"seed {options.seed}: {icmp}, {settings}, {history}", flush=True)
        if run_and_judge(options, arguments.figures):
            return 0
        keep_folder = True
        print(f"\nFAILED. The history and the logs are in {folder}")
        print(f"Repeat the run: {repeat_command(arguments, options.seed)}")
        return 1
    finally:
        if not keep_folder:
            shutil.rmtree(folder)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="run chaos", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--seed", type=int, help="determines the faults (default: random)")
    add("--seconds", type=float, default=300, help="the length of the run (default: 300)")
    add("--figures", type=Path, metavar="FILE", help="write the figures of the run as JSON")
    add("--keep", type=Path, metavar="DIR", help="keep the history and the logs in a new folder")
    add("--nodes", type=int, choices=range(2, 65), metavar="2..64", help="default: 5, 7 or 9")
    names = ",".join(fault.value for fault in Fault)
    add(
        "--faults",
        type=parse_faults,
        default=list(Fault),
        help=f"some of {names}; repeat a name to double its weight",
    )
    add("--single-share", type=float, default=0.5, help="of single-fault rounds (default: 0.5)")
    add("--spread", type=float, default=12, help="seconds in which faults begin (default: 12)")
    add("--spare", action="store_true", help="never stop the last agent, so that leaks add up")
    return parser.parse_args()


def parse_faults(text: str) -> list[Fault]:
    try:
        return [Fault(name) for name in text.split(",")]
    except ValueError as error:
        raise argparse.ArgumentTypeError(f"{error}: see --help") from error


def exit_on_signal(number: int, _frame: object) -> None:
    """Unwinds the stack, which stops the lab and removes its folder."""
    for ignored in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(ignored, signal.SIG_IGN)
    sys.exit(128 + number)


def create_folder(keep: Path | None) -> Path:
    if keep is None:
        return Path(tempfile.mkdtemp(prefix="chisme-chaos-"))
    keep.mkdir(parents=True)
    return keep.resolve()


def run_and_judge(options: Options, figures: Path | None) -> bool:
    is_complete = True
    try:
        sandbox.run(run_rounds, options, new_session=True)
    except sandbox.Failed as error:
        is_complete = False
        print(error, file=sys.stderr)
    path = options.folder / file.FILE_NAME
    entries = file.read(path) if path.exists() else []
    if not entries:
        return False

    histories = [History(entries)]
    verdicts = judge(histories)
    print(f"\n{report.as_text(verdicts, histories)}")
    if figures is not None:
        figures.write_text(json.dumps(report.as_figures(verdicts, histories), indent=2) + "\n")
    if options.must_exercise_all() and (names := not_exercised(verdicts)):
        print(f"error: a long run must exercise every promise, and missed: {', '.join(names)}")
        return False
    return is_complete and has_passed(verdicts)


def repeat_command(arguments: argparse.Namespace, seed: int) -> str:
    words = [f"{name}={os.environ[name]}" for name in PROGRAM_VARIABLES if name in os.environ]
    words += [sys.argv[0], "chaos", f"--seed={seed}", f"--seconds={arguments.seconds:g}"]
    words += [f"--single-share={arguments.single_share:g}", f"--spread={arguments.spread:g}"]
    if arguments.nodes is not None:
        words.append(f"--nodes={arguments.nodes}")
    if arguments.faults != list(Fault):
        words.append("--faults=" + ",".join(fault.value for fault in arguments.faults))
    if arguments.spare:
        words.append("--spare")
    return shlex.join(["env", *words])
