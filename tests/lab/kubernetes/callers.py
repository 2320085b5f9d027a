#!/usr/bin/env python3
"""Calls a service in several ways at once, until standard input ends. Run it on a node.

    callers.py LABEL=KIND,ADDRESS...

Each caller sends ten requests a second, and a request fails unless it gets status 200 within one
second. For each request, this prints `LABEL UNIX_TIME ok` or `LABEL UNIX_TIME failed`, with the
time at which it was sent. The kinds are:

    plain    a new connection to ADDRESS for each request
    retry    up to three tries, each on a new connection
    pool     16 HTTP/1.1 connections that stay open
    lookup   asks the chisme agent at ADDRESS, and calls one of the instances that it lists
"""

import json
import random
import select
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException
from queue import SimpleQueue

REQUESTS_PER_SECOND = 10
TIMEOUT_SECONDS = 1
TRIES = 3
POOL_SIZE = 16
# Enough for each of ten callers to have all its requests waiting for their timeout.
MAX_THREADS = 128
# The host that the shipped manifests route to the service.
HOST = "billing.example.com"
ERRORS = (OSError, HTTPException)


def get(connection, path="/healthz", headers={"Host": HOST}):
    connection.request("GET", path, headers=headers)
    response = connection.getresponse()
    body = response.read()
    if response.status != 200:
        raise HTTPException(f"status {response.status}")
    return body


def get_once(address, *arguments, timeout=TIMEOUT_SECONDS):
    connection = HTTPConnection(address, timeout=timeout)
    try:
        return get(connection, *arguments)
    finally:
        connection.close()


class Plain:
    def __init__(self, address):
        self.address = address

    def call(self):
        get_once(self.address)


class Retry(Plain):
    def call(self):
        for tries_left in reversed(range(TRIES)):
            try:
                return get_once(self.address, timeout=0.3)
            except ERRORS:
                if tries_left == 0:
                    raise


class Pool:
    """Uses its connections in turn, and closes a connection whose request has failed."""

    def __init__(self, address):
        self.idle = SimpleQueue()
        for _ in range(POOL_SIZE):
            self.idle.put(HTTPConnection(address, timeout=TIMEOUT_SECONDS))

    def call(self):
        connection = self.idle.get()
        try:
            self.send(connection)
        except ERRORS:
            connection.close()
            raise
        finally:
            self.idle.put(connection)

    def send(self, connection):
        is_reused = connection.sock is not None
        try:
            get(connection)
        except ConnectionError:
            if not is_reused:
                raise
            # The server has closed the idle connection. HTTP clients then send the request again
            # (RFC 9112, section 9.3.1).
            connection.close()
            get(connection)


class Lookup(Plain):
    def call(self):
        instances = json.loads(get_once(self.address, "/v1/instances/billing", {}))
        if not instances:
            raise HTTPException("no instance")
        get_once(random.choice(instances)["addrs"][0])


KINDS = {"plain": Plain, "retry": Retry, "pool": Pool, "lookup": Lookup}


def request(label, caller, sent):
    outcome = "failed"
    try:
        caller.call()
        if time.time() - sent <= TIMEOUT_SECONDS:
            outcome = "ok"
    except ERRORS:
        pass
    finally:
        # One write for each line, because `print` would mix the lines of different threads.
        sys.stdout.write(f"{label} {sent:.3f} {outcome}\n")
        sys.stdout.flush()


def has_input_ended(wait_until):
    readable, _, _ = select.select([sys.stdin], [], [], max(0, wait_until - time.time()))
    return bool(readable)


def main():
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    callers = {}
    for argument in sys.argv[1:]:
        label, target = argument.split("=")
        kind, address = target.split(",")
        callers[label] = KINDS[kind](address)
    with ThreadPoolExecutor(MAX_THREADS) as threads:
        due = time.time()
        while not has_input_ended(wait_until=due):
            for label, caller in callers.items():
                threads.submit(request, label, caller, time.time())
            due += 1 / REQUESTS_PER_SECOND


if __name__ == "__main__":
    main()
