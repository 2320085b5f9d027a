"""A minimal DNS client for A records, over UDP (RFC 1035)."""

import socket
import struct

ATTEMPTS = 3
TIMEOUT_SECONDS = 2

TYPE_A = 1
CLASS_IN = 1
# The DNS header: the id, the flags, and the number of entries in each of the four sections.
HEADER = struct.Struct(">6H")
# The fields after a record's name: type, class, TTL and data length.
RECORD = struct.Struct(">HHIH")
# A length byte of at least this value starts a two-byte compression pointer.
POINTER = 0xC0


def resolve(server: str, port: int, name: str) -> list[str] | None:
    """Sends a blocking query for `name`. Returns the sorted addresses, or None if the server does
    not answer.
    """
    query = encode_query(name)
    for _ in range(ATTEMPTS):
        try:
            with connect(server, port, TIMEOUT_SECONDS) as udp:
                udp.send(query)
                response = udp.recv(4096)
        except OSError:
            continue
        # Skip the header and the echoed question, which together are as long as the query.
        return _addresses(response, offset=len(query))
    return None


def connect(server: str, port: int, timeout: float) -> socket.socket:
    udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    udp.settimeout(timeout)
    udp.connect((server, port))
    return udp


def encode_query(name: str) -> bytes:
    query = HEADER.pack(1, 0, 1, 0, 0, 0)
    for label in name.split("."):
        query += bytes([len(label)]) + label.encode()
    return query + b"\0" + struct.pack(">HH", TYPE_A, CLASS_IN)


def count_records(udp: socket.socket, query: bytes) -> int:
    """Sends a query without retrying and returns the number of answer records."""
    udp.send(query)
    return answer_count(udp.recv(4096))


def answer_count(response: bytes) -> int:
    _, _, _, answers, _, _ = HEADER.unpack_from(response)
    return answers


def _addresses(response: bytes, offset: int) -> list[str]:
    addresses = []
    for _ in range(answer_count(response)):
        offset = _skip_name(response, offset)
        kind, _, _, length = RECORD.unpack_from(response, offset)
        offset += RECORD.size
        if kind == TYPE_A:
            addresses.append(socket.inet_ntoa(response[offset : offset + length]))
        offset += length
    return sorted(addresses)


def _skip_name(response: bytes, offset: int) -> int:
    while True:
        length = response[offset]
        if length == 0:
            return offset + 1
        if length >= POINTER:
            return offset + 2
        offset += 1 + length
