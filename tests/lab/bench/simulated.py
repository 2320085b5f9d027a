#!/usr/bin/env python3
"""Runs the simulator and writes its figures as `NAME = VALUE` lines.

    simulated.py scenarios NAME...         checks the scenarios, and updates scenarios.txt
    simulated.py capacity FILE MEMBERS...  writes the cost per member at these sizes to FILE

For 1,000 members or more, `capacity` also runs the `crowd` benchmark, which needs root. Measuring
10,000 members takes up to an hour and 15 GB.

CHISME_SIM=FILE  use this simulator instead of building one
KEEP=FOLDER      cache the raw results in this folder; empty it after changing code or scenarios
"""

import difflib
import json
import os
import re
import subprocess
import sys
import tempfile
import time
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
# Each line begins with the name of its scenario.
SNAPSHOT = Path("tests/lab/bench/scenarios.txt")

# Clusters of this size or more take minutes to simulate, so their figures come from a single run.
LARGE = 1000


class Simulator:
    """Runs `chisme-sim` and collects the problems that it finds."""

    def __init__(self, folder):
        self.folder = Path(folder).resolve()
        self.folder.mkdir(parents=True, exist_ok=True)
        self.problems = []
        self.program = os.environ.get("CHISME_SIM")
        if self.program is None:
            subprocess.run(["cargo", "build", "--release", "--quiet", "-p", "chisme-sim-cli"], check=True)
            self.program = Path(os.environ.get("CARGO_TARGET_DIR", "target"), "release/chisme-sim")

    def run(self, label, *args):
        """Returns the JSON report of `chisme-sim run ARGS`, plus its run time."""
        file = self.folder / f"{label}.json"
        if not file.exists():
            file.write_text(json.dumps(self.simulate(args)))
        result = json.loads(file.read_text())
        print(f"{label}: {result['verdict']}, {len(result['runs'])} runs, {result['seconds']:.0f} s", flush=True)
        if result["verdict"] != "passed":
            self.problems.append(f"{label}: failed runs or missed targets; repeat with: chisme-sim run {' '.join(args)}")
        return result

    def simulate(self, args):
        start = time.monotonic()
        # Stop mimalloc from returning memory to the kernel. Returning it splits huge pages, which
        # slows down memory access.
        environment = {**os.environ, "MIMALLOC_PURGE_DELAY": "-1"}
        process = subprocess.run([self.program, "run", *args, "--json"], stdout=subprocess.PIPE, env=environment)
        # Accept exit status 1, which means that a run failed but the report is complete.
        if process.returncode not in (0, 1):
            sys.exit(f"chisme-sim run {' '.join(args)} did not finish")
        return {**json.loads(process.stdout), "seconds": time.monotonic() - start}


def as_lines(figures):
    named = {" ".join(name.split()): value for name, value in figures.items()}
    return [f"{name} = {value}\n" for name, value in sorted(named.items())]


def update_snapshot(scenario, figures):
    """Replaces a scenario's lines in the snapshot, and prints those that have changed."""
    others = {file.stem for file in Path("simulations").glob("*/*.toml")} - {scenario}
    before = SNAPSHOT.read_text().splitlines(keepends=True)
    kept = [line for line in before if line.split()[0] in others]
    after = sorted(kept + as_lines(figures))
    SNAPSHOT.write_text("".join(after))
    changes = difflib.unified_diff(before, after, str(SNAPSHOT), str(SNAPSHOT), n=0)
    print("".join(changes), end="", flush=True)


def settings(*assignments):
    return [word for assignment in assignments for word in ("--set", assignment)]


def show(value, digits, unit=""):
    """Formats a figure. A dash means that there was nothing to measure."""
    return "-" if value is None else f"{value:,.{digits}f} {unit}".strip()


def show_point(point):
    """Formats a grid point, such as `network.loss=0.1 nodes.count=32`."""
    return " ".join(f"{key}={json.dumps(value)}" for key, value in point.items()).replace('"', "")


def show_limit(line, got):
    """Formats the measured value of an expectation."""
    return show(got, 0 if got is None or got.is_integer() else 2, line["unit"])


def scenarios(simulator, *names):
    for name in names:
        result = simulator.run(name, name)
        figures = overview(name, result) | limits(name, result)
        if name in TABLES:
            figures |= {f"{name} {what}": value for what, value in TABLES[name](result).items()}
        update_snapshot(name, figures)
        for miss in no_longer_missed(name, result):
            simulator.problems.append(f"{name}: {miss} is no longer missed: remove it from known_misses")


def overview(name, result):
    """Returns a scenario's headline figures, taking the worst grid point for each."""
    points = [point["summary"] for point in result["points"]]
    columns = [
        ("converged.max", [point["converged"] for point in points], 2, "s"),
        ("known_to_all.p50", [point["last_detection"]["p50"] for point in points], 2, "s"),
        ("false_downs", [point["false_downs"] for point in points], 0, ""),
        ("sent", [point["bytes_per_second"] for point in points], 0, "B/s"),
    ]
    figures = {}
    for what, values, digits, unit in columns:
        values = [value for value in values if value is not None]
        if values:
            figures[f"{name} {what}"] = show(max(values), digits, unit)
    return figures


def known_misses(name, result):
    """Maps each expectation in the scenario's `known_misses` to its results from all runs."""
    # Read the scenario file instead of the report's `known_miss` flag, which `swarm` also sets for
    # some generated networks.
    (file,) = Path("simulations").glob(f"*/{name}.toml")
    keys = tomllib.loads(file.read_text()).get("known_misses", [])
    lines = [line for run in result["runs"] for line in run["expectations"]]
    return {key: [line for line in lines if line["what"] == key] for key in keys}


def limits(name, result):
    """Returns the measured value of each target, and how often each known miss occurs."""
    figures = {}
    for target in result["targets"]:
        for line in target["expectations"]:
            kind = "known miss: target" if line["known_miss"] else "target"
            figures[f"{name} {kind} {show_point(target['point'])} {line['what']}"] = show_limit(line, line["got"])
    for what, lines in known_misses(name, result).items():
        missed = [line for line in lines if not line["met"]]
        figures[f"{name} known miss: {what} runs"] = f"{len(missed)} of {len(lines)}"
        # Skip the `quiet` expectation. It is a pass/fail check, so it has no worst value.
        values = [line["got"] for line in missed if line["got"] is not None and what != "quiet"]
        if values:
            figures[f"{name} known miss: {what} worst"] = show_limit(lines[0], max(values))
    return figures


def no_longer_missed(name, result):
    met = [what for what, lines in known_misses(name, result).items() if all(line["met"] for line in lines)]
    for target in result["targets"]:
        for line in target["expectations"]:
            if line["known_miss"] and line["met"]:
                met.append(f"the target {line['what']} at {show_point(target['point']) or 'all points'}")
    return met


def detection_times(result):
    figures = {}
    for point in result["points"]:
        setting = point["point"]["config.down_after"]
        for quantile in ["p50", "p99"]:
            figures[f"{setting} dead_host.{quantile}"] = show(point["summary"]["last_detection"][quantile], 2, "s")
    return figures


def tolerated_pauses(result):
    """Returns the longest tested pause that caused no down report, for each `down_after`."""
    figures = {}
    for point in result["points"]:
        number, unit = re.fullmatch(r"(\d+)(ms|s)", point["point"]["fault.0.for"]).groups()
        seconds = int(number) / 1000 if unit == "ms" else int(number)
        if point["summary"]["downs"] == 0:
            figures[f"{point['point']['config.down_after']} tolerated_pause"] = f"{seconds:g} s"
    return figures


def idle_traffic(result):
    figures = {}
    for point in result["points"]:
        figures[f"{point['point']['config.down_after']} sent_at_rest"] = show(point["summary"]["bytes_at_rest"], 0, "B/s")
    return figures


def freezes_with_downs(result):
    figures = {}
    for point in result["points"]:
        runs = [run for run in result["runs"] if run["point"] == point["point"]]
        count = sum(run["downs"] > 0 for run in runs)
        figures[f"{show_point(point['point'])} runs_with_downs"] = f"{count} of {len(runs)}"
    return figures


# The scenarios that record figures for each point of their grid.
TABLES = {
    "down-after": detection_times,
    "down-after-freeze": freezes_with_downs,
    "down-after-loss": idle_traffic,
    "down-after-pause": tolerated_pauses,
}


def dead_host(simulator, nodes):
    changes = settings(f"nodes.count={nodes}", "nodes.acquainted=true")
    return simulator.run(f"crash-{nodes}", "power-off-one", "--seeds", "1..5" if nodes < LARGE else "1", *changes)


def crash_figures(result):
    summary = result["points"][0]["summary"]
    return {
        "sent_at_rest": show(summary["bytes_at_rest"], 0, "B/s"),
        "datagrams_peak": show(summary["peak_per_second"], 0),
        "dead_host.p50": show(summary["last_detection"]["p50"], 1, "s"),
        "dead_host.max": show(summary["last_detection"]["max"], 1, "s"),
    }


def capacity(simulator, file, *sizes):
    lines = []
    for nodes in map(int, sizes):
        count = f"nodes.count={nodes}"
        start = settings("grid={}", count, 'nodes.spread="60s"', 'nodes.formed_within="60s"')
        # Space the restarts so that the rolling restart takes ten minutes. A large cluster stops
        # after the first minute, because simulating all ten would take over an hour.
        restarted = nodes if nodes < LARGE else nodes // 10
        restart = settings(
            count,
            'nodes.seeds="first(2)"',
            "nodes.acquainted=true",
            'quiet="0s"',
            f'fault.0.rolling_restart.nodes="first({restarted})"',
            f'fault.0.rolling_restart.every="{600_000 // nodes}ms"',
            "expect={ false_downs = 0 }",
        )
        results = {
            "crash": dead_host(simulator, nodes),
            "known": simulator.run(f"known-{nodes}", "known-to-all", "--seeds", "1", *settings(count)),
            "start": simulator.run(f"start-{nodes}", "bootstrap", *start),
            "restart": simulator.run(f"restart-{nodes}", "rolling-restart", "--seeds", "1", *restart),
        }
        first = {name: result["runs"][0] for name, result in results.items()}
        figures = crash_figures(results["crash"]) | {
            "process_crash": show(first["known"]["last_detection"]["max"], 3, "s"),
            "tag_change": show(first["known"]["converged"], 2, "s"),
            "start": show(first["start"]["formed"], 1, "s"),
            "restart.false_downs": show(first["restart"]["false_downs"], 0),
            "restart.sent": show(first["restart"]["bytes_per_second"], 0, "B/s"),
        }
        lines += as_lines({f"{nodes} {name}": value for name, value in figures.items()})
        if nodes >= LARGE:
            lines += as_lines(crowd(simulator.folder, nodes))
    Path(file).write_text("".join(lines))


def crowd(folder, nodes):
    """Measures one real agent among `nodes` simulated members and returns the figures."""
    file = folder / f"crowd-{nodes}.txt"
    if not file.exists():
        unfinished = file.with_suffix(".new")
        unfinished.write_text("")
        for target in (["--bin", "chisme"], ["-p", "chisme-sim", "--example", "crowd"]):
            subprocess.run(["cargo", "build", "--release", "--quiet", *target], check=True)
        command = ["tests/lab/run", "bench", "crowd", f"--nodes={nodes}"]
        subprocess.run(command, env={**os.environ, "FIGURES": unfinished}, check=True)
        unfinished.rename(file)
    return dict(line.split(" = ") for line in file.read_text().splitlines())


def main():
    commands = {command.__name__: command for command in [scenarios, capacity]}
    if len(sys.argv) < 2 or sys.argv[1] not in commands:
        sys.exit(__doc__)
    os.chdir(ROOT)
    with tempfile.TemporaryDirectory() as temporary:
        simulator = Simulator(os.environ.get("KEEP", temporary))
        commands[sys.argv[1]](simulator, *sys.argv[2:])
    if simulator.problems:
        sys.exit("\n".join(simulator.problems))


if __name__ == "__main__":
    main()
