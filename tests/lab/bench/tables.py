#!/usr/bin/env python3
"""Writes benchmark results into the README and the book, as whole tables with today's date.

    tables.py FIGURES TABLE...    FIGURES is a file of `NAME = VALUE` lines

Each table replaces the text between `<!-- table: TABLE -->` and `<!-- end of table -->`.
"""

import re
import sys
from datetime import date
from decimal import Decimal
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
PAGES = [ROOT / "README.md", ROOT / "crates/chisme-book/src/explanation/benchmarks.md"]

# The README has each system with its defaults. The book also has the tuned systems and the agent.
MAIN_SYSTEMS = {
    "chisme": "chisme",
    "foca": "[foca](https://docs.rs/foca) 2.0",
    "memberlist": "[memberlist](https://crates.io/crates/memberlist) 0.8 (Rust)",
    "kinship": "[kinship](https://github.com/bytevader/kinship) 0.5",
    "chitchat": "[chitchat](https://github.com/quickwit-oss/chitchat) 0.13",
    "Serf": "[Serf](https://github.com/hashicorp/serf) 0.9.4 (2020)",
    "Erlang": "[Erlang/OTP](https://www.erlang.org/doc/system/distributed.html) 25",
}
SYSTEMS = [
    *["chisme", "chisme, tuned"],
    "foca",
    *["memberlist", "memberlist, tuned"],
    *["kinship", "kinship, tuned", "kinship, fast probes"],
    *["chitchat", "chitchat, tuned"],
    *["Serf", "Serf, tuned"],
    *["Erlang", "Erlang, tuned"],
    "chisme agent",
]

DETECTION_HEADER = "| System | Process crash | Dead host | Process hangs for good |"
DETECTION_CELLS = "{kill} | {stop:timeout} | {hang:timeout}"
PAUSE_HEADER = " Process pauses of 6 s reported down | Host pauses of 6 s reported down |"
PAUSE_CELLS = "{process_pause} | {host_pause}"

KUBERNETES_CALLERS = {
    "service": "Service",
    "retries": "Service, three tries",
    "pool": "Service, pooled connections",
    "probe": "Service, readiness probe every second",
    "tuned": "Service, that probe and a tuned control plane",
    "agent": "Asking chisme's agent",
    "traefik": "Traefik with chisme's agent",
}
KUBERNETES_CELLS = (
    "{power_loss} | {cut_off} | {cut_off_from_nodes} | {hang} | {crash} | {rolling_update}"
    " | {api_outage}"
)


def row(label, cells, title=None):
    """Builds a row of one label's figures: `Serf` and `{cpu}` give `| Serf | {Serf cpu} |`."""
    return f"| {title or label} | " + cells.replace("{", f"{{{label} ") + " |"


def capacity(*sizes):
    cells = (
        "{sent_at_rest} | {datagrams_peak} | {dead_host.p50}, {dead_host.max} | {process_crash}"
        " | {tag_change} | {start} | {restart.sent} | {restart.false_downs}"
    )
    return [
        "| Members | Idle traffic | Peak datagrams/s | Dead host: p50, max | Process crash"
        " | Tag change | Cold start | Rolling restart traffic | False downs |",
        "|---:|---|---|---|---|---|---|---|---|",
        *[row(size, cells) for size in sizes],
    ]


def callers(cells):
    deployments = ["rolling restart", "instance added"]
    events = [*deployments, "crash", "dead host", "partition", "SIGSTOP", "deadlock"]
    return [row(f"{event}, {size} instances", cells) for size in [5, 2] for event in events]


def kubernetes(cells):
    return [
        "| Caller | Node loses power | Node is cut off | Node reaches only the API server"
        " | Pod hangs | Pod crashes | Rolling update | Nodes lose the API server for 6 s |",
        "|---|--:|--:|--:|--:|--:|--:|--:|",
        *[row(caller, cells, title) for caller, title in KUBERNETES_CALLERS.items()],
    ]


def prediction(fault, title, figure):
    return f"| {fault} | {title} | {{simulated {figure}}} | {{real {figure}}} |"


def two_digits(number):
    return f"{float(f'{number:.2g}'):,g}"


def timeout(seconds):
    """Rounds a detection time. Medians of the longer ones vary by most of a second between runs."""
    return str(round(seconds) if seconds >= 3 else round(seconds, 1))


ROUNDINGS = {"two_digits": two_digits, "timeout": timeout}

# The lines of each table. `{NAME}` stands for the value of a figure, and `{NAME:ROUNDING}` rounds
# it. Only the tables are rounded, so that targets are checked against the measured values.
TABLES = {
    "callers": [
        "| Event | Last failed request | In the worst run | Failed requests |",
        "|---|--:|--:|--:|",
        *callers("{last_failure} | {last_failure.max} | {failed}"),
    ],
    "callers-cache": [
        "| Event | Last failed request | In the worst run | Failed requests |",
        "|---|--:|--:|--:|",
        *callers("{last_cached_failure} | {last_cached_failure.max} | {failed_cached}"),
    ],
    "callers-keys": [
        "| Event | Failed requests with a key | Last failed request"
        " | Key without an owner: median, worst | Job without a leader |",
        "|---|--:|--:|--:|--:|",
        *callers(
            "{failed_keyed} | {last_keyed_failure} | {key_gap}, {key_gap.max} | {leader_gap}"
        ),
    ],
    "comparison-summary": [
        DETECTION_HEADER + PAUSE_HEADER + " Idle traffic per node |",
        "|---|--:|--:|--:|--:|--:|--:|",
        *[
            row(system, f"{DETECTION_CELLS} | {PAUSE_CELLS} | {{sent}}", title)
            for system, title in MAIN_SYSTEMS.items()
        ],
    ],
    "comparison": [
        DETECTION_HEADER + " Partition healed |",
        "|---|--:|--:|--:|--:|",
        *[row(system, DETECTION_CELLS + " | {heal}") for system in SYSTEMS],
    ],
    "comparison-tolerance": [
        "| System |" + PAUSE_HEADER + " False downs at 30% loss |",
        "|---|--:|--:|--:|",
        *[row(system, PAUSE_CELLS + " | {loss}") for system in SYSTEMS],
    ],
    "comparison-cost": [
        "| System | Idle traffic | Idle CPU | Private memory | Resident memory |",
        "|---|--:|--:|--:|--:|",
        *[row(system, "{sent} | {cpu} | {private} | {resident}") for system in SYSTEMS],
    ],
    "kubernetes": kubernetes(KUBERNETES_CELLS),
    "kubernetes-worst": kubernetes(KUBERNETES_CELLS.replace("}", ".max}")),
    "node-cost": [
        "| Measurement | Result | Target |",
        "|---|---|---|",
        "| Idle CPU of the library, relative to kinship | {library cpu_ratio} | 1.05, plus 0.05 for noise |",
        "| Private memory of the library | {library private} | 1.0 MiB |",
        "| Idle traffic | {idle 128 sent} | 300 B/s |",
        "| Process crash known to all: p50, p99 | {kill 128 p50:two_digits},"
        " {kill 128 p99:two_digits} | |",
        "| Datagrams for one crash, in the whole cluster | {kill 128 datagrams:two_digits} | |",
        "| `select::owner` among 1,000 instances | {lookup select_owner:two_digits} | |",
        "| `Owners::owner` among 10 owners | {lookup owner:two_digits} | |",
        "| Listing 1,000 instances | {lookup instances:two_digits} | |",
    ],
    "catalog": [
        "| Service names | Share of a core | Resident memory | Longest time from a change to DNS |",
        "|---|---|---|---|",
        "| 100 | {catalog 100 cpu} | {catalog 100 resident} | {catalog 100 change_in_dns.max} |",
        "| 10 | {catalog 10 cpu} | {catalog 10 resident} | {catalog 10 change_in_dns.max} |",
    ],
    "queries": [
        "| Work | CPU time of the agent |",
        "|---|--:|",
        "| One change of a service with 1,000 instances: 1 watcher, 20 watchers"
        " | {queries change.1}, {queries change.20} |",
        "| The same health query again, with no change | {queries same_query} |",
        "| One heartbeat with a new note, among 10 or 300 watched local services"
        " | {queries heartbeat.10}, {queries heartbeat.300} |",
        "| An empty `/v1/health/state/critical` among 2,100 instances: again, after a change"
        " | {queries critical}, {queries critical.changed} |",
    ],
    "simulator": [
        "| Fault | Figure | Simulated | Real agents |",
        "|---|---|--:|--:|",
        prediction("Partition into 4 and 6 nodes", "All failures reported", "partition.detected"),
        prediction("", "All nodes back after it heals", "partition.converged"),
        prediction("Frozen process", "Reported by all nodes", "freeze.detected"),
        prediction("30 % packet loss", "Datagrams per node and second", "loss.datagrams"),
        prediction("", "False Downs in two minutes", "loss.false_downs"),
    ],
    "capacity": capacity(3, 32, 128, 512),
    "capacity-10000": capacity(10000),
    "crowd": [
        "| Join time | Memory | Idle CPU | Idle traffic | One join or leave every | CPU under churn"
        " | Traffic under churn |",
        "|---|---|---|---|---|---|---|",
        "| {agent join} | {agent churn.memory} | {agent rest.cpu} | {agent rest.sent}"
        " | {agent churn.every} | {agent churn.cpu} | {agent churn.sent} |",
    ],
}


def cell(placeholder, figures):
    name, _, rounding = placeholder.partition(":")
    if not rounding:
        return figures[name]
    number, space, unit = figures[name].partition(" ")
    return ROUNDINGS[rounding](Decimal(number)) + space + unit


def write_table(name, figures):
    table = re.sub(r"\{(.+?)\}", lambda found: cell(found[1], figures), "\n".join(TABLES[name]))
    start = f"<!-- table: {name} -->"
    end = "<!-- end of table -->"
    pages = [page for page in PAGES if start in page.read_text()]
    if not pages:
        sys.exit(f"no page contains {start}")
    for page in pages:
        before, rest = page.read_text().split(start)
        _, after = rest.split(end, 1)
        page.write_text(f"{before}{start}\n\n{table}\n\nMeasured on {date.today()}.\n\n{end}{after}")
    print(table)


def main():
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    lines = Path(sys.argv[1]).read_text().splitlines()
    figures = dict(line.split(" = ") for line in lines)
    for name in sys.argv[2:]:
        try:
            write_table(name, figures)
        except KeyError as missing:
            sys.exit(f"cannot write the table {name}: {missing} is unknown. The figures are: {figures}")


if __name__ == "__main__":
    main()
