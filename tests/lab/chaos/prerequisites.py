"""Checks a run's prerequisites: privileges, tools, and the programs under test."""

import json
import os
import shutil
import subprocess
from pathlib import Path

from chaos.harness.options import Programs
from testbed.sandbox import UNSHARE
from chaos.promises.promise import REPOSITORY

# Maps each required tool to the Debian package that provides it.
TOOLS = {
    "ip": "iproute2",
    "ss": "iproute2",
    "nft": "nftables",
    "unshare": "util-linux",
    "nsenter": "util-linux",
    "mount": "mount",
    "cc": "gcc",
}
LEADER = "chaos_leader"
BUILD_LEADER = ["cargo", "build", "--workspace", "--example", LEADER]


class CannotRun(Exception):
    """A prerequisite is missing. The message explains how to get it."""


def check_system() -> None:
    if os.geteuid() != 0:
        raise CannotRun("this test creates network namespaces: run it as root")
    # Some tools live in sbin, which is not on every user's PATH.
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    for tool, package in TOOLS.items():
        if shutil.which(tool) is None:
            raise CannotRun(f"`{tool}` is not installed: apt-get install {package}")
    trial = subprocess.run([*UNSHARE, "nft", "list", "ruleset"], capture_output=True, text=True)
    if trial.returncode != 0:
        raise CannotRun(f"namespaces or nftables do not work here: {trial.stderr.strip()}")


def find_programs() -> Programs:
    chisme = _from_environment("CHISME_BIN") or REPOSITORY / "target/debug/chisme"
    if not chisme.is_file():
        raise CannotRun(f"{chisme} is missing: run `cargo build`, or set CHISME_BIN")
    leader = _from_environment("CHISME_LEADER_BIN") or _find_leader()
    return Programs(chisme, _from_environment("CHISME_OLD_BIN"), leader)


def _from_environment(variable: str) -> Path | None:
    value = os.environ.get(variable)
    if not value:
        return None
    if not os.path.isfile(value) or not os.access(value, os.X_OK):
        raise CannotRun(f"{variable}={value} is not an executable file")
    return Path(value).resolve()


def _find_leader() -> Path:
    # Build only as the repository's owner: under sudo, cargo would leave root-owned files in
    # `target`.
    if shutil.which("cargo") and REPOSITORY.stat().st_uid == os.geteuid():
        return _build_leader()
    target = REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target")
    leader = target / "debug/examples" / LEADER
    if not leader.is_file():
        raise CannotRun(f"{leader} is missing: run `{' '.join(BUILD_LEADER)}`")
    return leader


def _build_leader() -> Path:
    command = [*BUILD_LEADER, "--message-format=json-render-diagnostics"]
    build = subprocess.run(command, cwd=REPOSITORY, stdout=subprocess.PIPE, text=True)
    for line in build.stdout.splitlines():
        message = json.loads(line)
        if message.get("executable") and message["target"]["name"] == LEADER:
            return Path(message["executable"])
    raise CannotRun(f"`{' '.join(BUILD_LEADER)}` failed")
