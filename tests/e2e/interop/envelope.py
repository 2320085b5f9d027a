#!/usr/bin/env python3
"""The keys and the encryption of chisme's datagrams, written from protocol.md and RFC 8439.

Run as a program, it recomputes the datagrams in the given files of golden vectors, and prints how
many it has checked.
"""
import hashlib
import hmac
import re
import struct
import sys
from pathlib import Path

HEADER, TAG = 30, 16
COLUMNS_AND_DIAGONALS = [
    (0, 4, 8, 12), (1, 5, 9, 13), (2, 6, 10, 14), (3, 7, 11, 15),
    (0, 5, 10, 15), (1, 6, 11, 12), (2, 7, 8, 13), (3, 4, 9, 14),
]


def chacha_state(key: bytes, last_row: bytes) -> tuple[int, ...]:
    return struct.unpack("<16I", b"expand 32-byte k" + key + last_row)


def twenty_rounds(state: tuple[int, ...]) -> list[int]:
    x = list(state)
    for a, b, c, d in COLUMNS_AND_DIAGONALS * 10:
        for total, added, mixed, bits in (a, b, d, 16), (c, d, b, 12), (a, b, d, 8), (c, d, b, 7):
            x[total] = (x[total] + x[added]) % 2**32
            word = x[mixed] ^ x[total]
            x[mixed] = (word << bits | word >> 32 - bits) % 2**32
    return x


def xchacha20(key: bytes, nonce: bytes, data: bytes) -> bytes:
    words = twenty_rounds(chacha_state(key, nonce[:16]))
    subkey = struct.pack("<8I", *words[:4], *words[12:])
    stream = b""
    while len(stream) < len(data):
        state = chacha_state(subkey, struct.pack("<Q", len(stream) // 64) + nonce[16:])
        stream += struct.pack("<16I", *((x + y) % 2**32 for x, y in zip(state, twenty_rounds(state))))
    return bytes(x ^ y for x, y in zip(data, stream))


def hkdf(secret: bytes, info: str) -> bytes:
    """Returns the first two output blocks of HKDF-SHA-256."""
    prk = hmac.digest(bytes(32), secret, "sha256")
    first = hmac.digest(prk, info.encode() + b"\1", "sha256")
    return first + hmac.digest(prk, first + info.encode() + b"\2", "sha256")


class Keys:
    def __init__(self, cookie: str, cluster: str) -> None:
        cookie = cookie.removeprefix("\ufeff").strip()
        if re.fullmatch("[0-9a-fA-F]{64}", cookie):
            secret = bytes.fromhex(cookie)
        else:
            secret = hashlib.pbkdf2_hmac("sha512", cookie.encode(), b"chisme cookie v1", 42_000, 32)
        derived = hkdf(secret, "chisme authentication key v2 " + cluster)
        self.authentication, self.id = derived[:32], derived[32:36]
        self.encryption = hkdf(secret, "chisme encryption key v2 " + cluster)[:32]

    def tag(self, plain: bytes) -> bytes:
        return hmac.digest(self.authentication, plain, "sha256")[:TAG]

    def seal(self, plain: bytes) -> bytes:
        """Turns a header and its sections into a datagram."""
        tag = self.tag(plain)
        return plain[:HEADER] + xchacha20(self.encryption, tag + bytes(8), plain[HEADER:]) + tag

    def open(self, datagram: bytes) -> bytes | None:
        """Returns the sections of a datagram, or None if it is not authentic."""
        header, body, tag = datagram[:HEADER], datagram[HEADER:-TAG], datagram[-TAG:]
        if header[2:6] != self.id:
            return None
        sections = xchacha20(self.encryption, tag + bytes(8), body)
        return sections if hmac.compare_digest(tag, self.tag(header + sections)) else None


def check_vectors(files: list[str]) -> int:
    keys = Keys("5a" * 32, "default")
    vectors = {}
    for file in files:
        vectors |= dict(re.findall(r"^\[(.+)\]\n((?:.+\n?)+)", Path(file).read_text(), re.MULTILINE))

    plain = {}
    for name, text in vectors.items():
        if re.match(r"02 \w\w \w{8} \w{16} ", text):
            listed = bytes.fromhex(re.sub(r"00 x (\d+)", lambda zeros: "00" * int(zeros[1]), text))
            plain[name] = listed[:-TAG]
            assert (listed[2:6], listed[-TAG:]) == (keys.id, keys.tag(plain[name])), name

    assert bytes.fromhex(vectors["encrypted hello"]) == keys.seal(plain["hello"])
    leaving = keys.open(bytes.fromhex(vectors["encrypted leaving"]))
    named = Keys(" Contrase\u00f1a\n", "prod-eu")
    assert leaving and named.open(bytes.fromhex(vectors["encrypted leaving in a named cluster"])) == leaving
    return len(plain) + 3


if __name__ == "__main__":
    print(check_vectors(sys.argv[1:]))
