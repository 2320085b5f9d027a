"""The clients of catalog.sh: catalog_clients.py PID NAMES SECONDS.

Each line of standard input is a change that has just been sent to the agent, as TAG.SERVICE.
Prints the figures as NAME = VALUE.
"""

import http.client
import os
import re
import socket
import sys
import threading
import time
import traceback
from pathlib import Path

BLOCKING_QUERIES = 20
DNS_QUERIES_PER_SECOND = 1000
DNS_BATCH = 10


def dns_socket():
    client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    client.settimeout(10)
    client.connect(("127.0.0.1", 8600))
    return client


def dns_query(service):
    labels = f"{service}.service.chisme.internal".encode().split(b".")
    name = b"".join(bytes([len(label)]) + label for label in labels)
    return bytes(5) + b"\1" + bytes(6) + name + b"\0\0\1\0\1"


def has_records(response):
    return response[6:8] != bytes(2)


def block(service):
    """Follows a service as a proxy does."""
    connection = http.client.HTTPConnection("127.0.0.1", 8500)
    index = ""
    while True:
        connection.request("GET", f"/v1/health/service/{service}?passing&index={index}")
        response = connection.getresponse()
        body = response.read()
        assert response.status == 200, body
        index = response.headers["x-consul-index"]


def follow_changes(delays):
    """Measures how long each change takes to appear in DNS."""
    client = dns_socket()
    for line in sys.stdin:
        arrived = time.monotonic()
        query = dns_query(line.strip())
        while client.send(query) and not has_records(client.recv(4096)):
            assert time.monotonic() - arrived < 10, f"{line.strip()} is not in DNS"
            time.sleep(0.002)
        delays.append(time.monotonic() - arrived)
    raise RuntimeError("the crowd has ended")


def query_dns(names, seconds):
    """Sends DNS queries at a steady rate, and returns how many were answered."""
    client = dns_socket()
    queries = [dns_query(f"s{n}") for n in range(names)]
    start = time.monotonic()
    answered = 0
    while time.monotonic() < start + seconds:
        for n in range(answered, answered + DNS_BATCH):
            client.send(queries[n % names])
        for _ in range(DNS_BATCH):
            assert has_records(client.recv(4096)), "an empty DNS answer"
        answered += DNS_BATCH
        time.sleep(max(0, start + answered / DNS_QUERIES_PER_SECOND - time.monotonic()))
    return answered


def cpu_seconds(process):
    return sum(int(file.read_text().split()[0]) for file in process.glob("task/*/schedstat")) / 1e9


def abort(failure):
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main():
    pid, names, seconds = map(int, sys.argv[1:])
    process = Path(f"/proc/{pid}")
    threading.excepthook = abort
    delays = []
    threading.Thread(target=follow_changes, args=[delays], daemon=True).start()
    for n in range(BLOCKING_QUERIES):
        threading.Thread(target=block, args=[f"s{n % names}"], daemon=True).start()

    before = cpu_seconds(process)
    answered = query_dns(names, seconds)
    memory = dict(re.findall(r"(\w+): +(\d+) kB", (process / "smaps_rollup").read_text()))
    figures = {
        "cpu": f"{(cpu_seconds(process) - before) / seconds * 100:.0f} %",
        "resident": f"{int(memory['Rss']) / 1024:.1f} MiB",
        "private": f"{int(memory['Anonymous']) / 1024:.1f} MiB",
        "dns_rate": f"{answered / seconds:.0f} /s",
        "change_rate": f"{len(delays) / seconds:.1f} /s",
        "change_in_dns.max": f"{max(delays):.3f} s",
    }
    for name, value in figures.items():
        print(f"catalog {names} {name} = {value}", flush=True)
    # A thread is still blocked on standard input.
    os._exit(0)


if __name__ == "__main__":
    main()
