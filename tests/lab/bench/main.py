"""Runs one benchmark on real processes, in its own namespaces. Needs root. See README.md.

CHISME=FILE      the agent to measure (default: target/release/chisme)
CHISME_SIM=FILE  the simulator (default: target/release/chisme-sim)
CROWD=FILE       the simulator's `crowd` example (default: target/release/examples/crowd)
QUOTA=FILE       the build of quota.rs (default: target/release/examples/bench_quota)
FIGURES=FILE     append the figures to this file
"""

import argparse
import os
import sys
from functools import partial

from bench.callers import callers
from bench.comparison import compare
from bench.detection import crash, false_downs, freezes, heal
from bench.dns_server import dns
from bench.large_cluster import catalog, crowd
from bench.leader import leader
from bench.prediction import prediction
from bench.queries import queries
from bench.readers import readers
from bench.resources import footprint, idle
from bench.systems import parse_system
from testbed import sandbox


def main():
    arguments = vars(parse_arguments())
    benchmark = arguments.pop("benchmark")
    results = sandbox.run(partial(benchmark, **arguments))
    lines = "".join(f"{name} = {value}\n" for name, value in results.figures.items())
    print(lines, end="")
    if "FIGURES" in os.environ:
        # Append in a single write, because concurrent benchmarks may share the file.
        with open(os.environ["FIGURES"], "ab", buffering=0) as file:
            file.write(lines.encode())
    if results.missed:
        sys.exit("\n".join(f"target missed: {target}" for target in results.missed))


def parse_arguments():
    parser = argparse.ArgumentParser(
        prog="run bench", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    commands = parser.add_subparsers(required=True, metavar="BENCHMARK")

    def add(benchmark, **defaults):
        """Adds a subcommand, with an option for each of the given parameters."""
        name = benchmark.__name__.replace("_", "-")
        summary = benchmark.__doc__.splitlines()[0]
        command = commands.add_parser(name, help=summary, description=benchmark.__doc__)
        command.set_defaults(benchmark=benchmark)
        for option, default in defaults.items():
            parse = parse_system if option == "system" else int
            command.add_argument(
                f"--{option}", type=parse, default=default, help=f"default: {default}"
            )
        return command

    command = add(crash, system="chisme", nodes=32, victims=30)
    command.add_argument("fault", choices=["kill", "stop", "hang"])
    add(heal, system="chisme", nodes=32, runs=5, seconds=60)
    command = add(false_downs, system="chisme", nodes=32, seconds=600)
    command.add_argument("fault", choices=["loss", "busy_cores"])
    add(freezes, system="chisme", nodes=32, rounds=10)
    add(idle, system="chisme", nodes=128, seconds=60)
    command = add(footprint, nodes=128, seconds=60)
    command.add_argument("systems", type=parse_labelled_system, nargs="+", metavar="LABEL=SYSTEM")
    command = add(compare, nodes=32, victims=9, repeats=3, settle=240)
    command.add_argument("systems", type=parse_labelled_system, nargs="+", metavar="LABEL=SYSTEM")
    add(catalog, nodes=1000, names=100, seconds=30)
    add(crowd, nodes=1000, seconds=60)
    add(queries, rounds=9)
    add(readers, nodes=300, seconds=8)
    add(dns, kills=10)
    add(leader, rounds=5)
    add(callers, rounds=9)
    add(prediction, system="chisme", rounds=15)
    return parser.parse_args()


def parse_labelled_system(text):
    label, system = text.split("=", 1)
    return label, parse_system(system)
