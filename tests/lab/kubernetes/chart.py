#!/usr/bin/env python3
"""Draws the book's bar chart of the failed requests after a node has lost power.

    chart.py FIGURES    FIGURES has the output of `run kubernetes-bench` for both clusters
"""

import re
import sys
from pathlib import Path

CHART = Path(__file__).resolve().parents[3] / "crates/chisme-book/src/explanation/power-loss.svg"

GREY = "#5a6675"
BLUE = "#0b6bcb"
CALLERS = [
    ("service", "Service", GREY),
    ("tuned", "Service, tuned control plane", GREY),
    ("retries", "Service, three tries", GREY),
    ("pool", "Service, pooled connections", GREY),
    ("traefik", "Traefik with chisme's agent", BLUE),
    ("agent", "Asking chisme's agent", BLUE),
]

# In pixels. The chart is narrow, with each label above its bar, so that it is legible on a phone.
WIDTH = 440
MARGIN = 20
FIRST_ROW = 92
ROW_HEIGHT = 50
LONGEST_BAR = 290


def read_failures(path):
    """Returns each caller's number of failed requests, and for how long they failed."""
    failures = {}
    pattern = r"^(\w+) power_loss = (.+) \((\d+)\)$"
    for caller, duration, count in re.findall(pattern, path.read_text(), re.MULTILINE):
        failures[caller] = (int(count), duration)
    return failures


def draw(failures):
    most = max(count for count, _ in failures.values())
    height = FIRST_ROW + len(CALLERS) * ROW_HEIGHT - 4
    fonts = "system-ui, -apple-system, 'Segoe UI', Helvetica, Arial, sans-serif"
    title = "Failed requests after a node loses power"
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}"'
        f' height="{height}" role="img" font-family="{fonts}" font-size="14" fill="#1b2430">',
        f"<title>{title}</title>",
        f'<rect x=".5" y=".5" width="{WIDTH - 1}" height="{height - 1}" rx="12" fill="#f6f7f9"'
        ' stroke="#d5dae1"/>',
        f'<text x="{MARGIN}" y="34" font-size="16" font-weight="600">{title}</text>',
        f'<text x="{MARGIN}" y="56" fill="{GREY}">Each caller sends ten requests a second.</text>',
    ]
    for index, (caller, label, colour) in enumerate(CALLERS):
        count, duration = failures[caller]
        y = FIRST_ROW + index * ROW_HEIGHT
        length = round(LONGEST_BAR * count / most)
        lines += [
            f'<text x="{MARGIN}" y="{y}">{label}</text>',
            f'<rect x="{MARGIN}" y="{y + 7}" width="{length}" height="18" rx="3" fill="{colour}"/>',
            f'<text x="{MARGIN + length + 8}" y="{y + 21}" fill="{colour}" font-weight="600">'
            f"{count} in {duration}</text>",
        ]
    return "\n  ".join(lines) + "\n</svg>\n"


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    CHART.write_text(draw(read_failures(Path(sys.argv[1]))))
