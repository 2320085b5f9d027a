#!/usr/bin/env python3
"""A small member of a chisme cluster (protocol version 1), written from PROTOCOL.md.

It joins, answers all that a member has to answer, keeps a table of the members and
probes them in a simple way. It forwards messages, finds those that it has missed, and
publishes those of its flag --publish as soon as another member is up. It spreads no gossip,
publishes no latest messages, and ignores records (tags and services), name conflicts and
IPv6. It sends to loopback addresses only.

Lines on stdout: `up NAME`, `down NAME`, `left NAME`, `refuted INCARNATION`,
`message FROM 'TOPIC' 'TEXT'`, `missed FROM` (some messages of this sender did not arrive).
"""
import argparse
import hashlib
import hmac
import ipaddress
import random
import re
import secrets
import select
import signal
import socket
import struct
import sys
import time
from collections import OrderedDict
from dataclasses import dataclass, replace

# Kinds of datagrams, and types of sections.
HELLO, HELLO_ACK, PROOF, WELCOME, REFUSED, SWIM, ECHO, ECHO_REPLY, LEAVING, LEAVING_ACK, INTRODUCE = range(1, 12)
MESSAGE, PROBE, PROBE_ACK, RELAY, UPDATES = range(15, 20)
SYNC = 0x40
S_SENDER, S_BODY, S_DIGEST, S_PADDING = range(1, 5)
# Bodies of kind Sync.
DIGEST, BUCKETS, PAGE, NEXT = range(4)
# Messages in a foca packet, which is the body of kind Swim.
PING, ACK, PING_REQ, INDIRECT_PING, INDIRECT_ACK, FORWARDED_ACK, GOSSIP = range(7)
# The two legs through a relay, and the kinds that a relay carries, in the order of their numbers there.
TO, FROM = range(2)
RELAYED = SWIM, PROBE, PROBE_ACK
# Bodies of kind Message.
NEW, REPEATED, RECEIVED, MISSING, STREAMS, COMPARE, ASK_LATEST, LATEST = range(8)

ALIVE, SUSPECT, DOWN, FORGOTTEN, LEFT = range(5)
NO_RESPONSE, PROCESS_EXITED, FROZEN, RESTARTED = range(4)  # why a member is down
LAST_INCARNATION = 2**16 - 257
ENVELOPE = struct.Struct(">BB4sQQQ")  # version, kind, key id, sender, receiver, sequence number
TAG, MAX_DATAGRAM, PADDED, MAX_PACKET = 16, 1232, 448, 360
VERSIONS = bytes([1, 1])
WINDOW, MAX_JUMP = 1024, 2**20    # replay protection
MAX_MEMBERS, MAX_HELLOS = 65536, 16384
PROBE_PERIOD, SUSPICION, TICK = 1.0, 2.25, 0.2
END = b"\xff" * 16                # "up to the end" in a Sync page
PART, MAX_LIST = 640, 900         # bytes of a message in one part, and of a list in one datagram
KEEP, MAX_KEPT = 60.0, 1024       # how long parts are kept for others, and how many
REPEAT, GIVE_UP, NEWCOMER = 0.2, 3.0, 10.0
MAX_TRIES, RECEIVERS, MAX_STREAMS = 25, 7, 4096
NAME = re.compile(r"[A-Za-z0-9_.-]+@[A-Za-z0-9_.-]+")
U64 = 2**64 - 1


# ---------------------------------------------------------------- encoding

def varint(n):
    if n < 251:
        return bytes([n])
    first, width = next((f, w) for f, w in ((251, 2), (252, 4), (253, 8)) if n < 1 << 8 * w)
    return bytes([first]) + n.to_bytes(width, "little")


def text(s):
    return varint(len(s.encode())) + s.encode()


def u64(n):
    return n.to_bytes(8, "big")


def option(encoded):
    return b"\0" if encoded is None else b"\1" + encoded


def ip_port(address):
    return ipaddress.ip_address(address[0]).packed + varint(address[1])


def address_enum(address):
    return (b"\1" if ":" in address[0] else b"\0") + ip_port(address)


def endpoints(pair):
    return b"".join(option(a and ip_port(a)) for a in pair)


def section(kind, payload):
    return struct.pack(">BH", kind, len(payload)) + payload


class Reader:
    """Reads the fields of one section; raises ValueError if they are malformed."""

    def __init__(self, data):
        self.data, self.at = data, 0

    def rest(self):
        return len(self.data) - self.at

    def take(self, n):
        if self.rest() < n:
            raise ValueError("too short")
        self.at += n
        return self.data[self.at - n:self.at]

    def byte(self):
        return self.take(1)[0]

    def number(self, bits):
        first = self.byte()
        if first == 254 or first == 255:
            raise ValueError("bad varint")
        n = first if first < 251 else int.from_bytes(self.take(2 << first - 251), "little")
        if n >> bits:
            raise ValueError("number too large")
        return n

    def u64(self):
        return int.from_bytes(self.take(8), "big")

    def hash(self):
        return self.take(16)

    def name(self):
        name = self.take(self.number(16)).decode()
        if len(name) > 255 or not NAME.fullmatch(name):
            raise ValueError("bad name")
        return name

    def option(self, read):
        there = self.byte()
        if there > 1:
            raise ValueError("bad option")
        return read() if there else None

    def ipv4(self):
        return str(ipaddress.IPv4Address(self.take(4))), self.number(16)

    def ipv6(self):
        return str(ipaddress.IPv6Address(self.take(16))), self.number(16)

    def address(self):
        variant = self.number(32)
        if variant > 1:
            raise ValueError("bad address")
        return self.ipv6() if variant else self.ipv4()

    def endpoints(self):
        ipv4, tag = self.option(self.ipv4), self.byte()
        if tag > 3:
            raise ValueError("bad endpoints")
        ipv6 = self.ipv6() if tag & 1 else None
        # This member does not try the further addresses.
        for _ in range(self.number(64) if tag > 1 else 0):
            self.address()
        return ipv4, ipv6

    def update(self):
        member = Member(self.name(), self.endpoints(), self.u64(), self.number(16), self.byte())
        if member.status > LEFT or member.endpoints == (None, None):
            raise ValueError("bad update")
        if member.status == DOWN:
            reason, _silence, _reporter = self.byte(), self.number(32), self.option(self.name)
            if reason > RESTARTED:
                raise ValueError("bad reason")
        return member

    def count(self):
        return int.from_bytes(self.take(2), "big")

    def incarnation(self):
        incarnation = self.number(16)
        if incarnation > LAST_INCARNATION:
            raise ValueError("bad incarnation")
        return incarnation

    def status(self):
        short_id, incarnation, state = self.take(8), self.incarnation(), self.byte()
        if state > SUSPECT:
            raise ValueError("bad status")
        return short_id, incarnation, state

    def packet(self):
        """A packet of foca, which fills the reader."""
        message = self.byte()
        if message > GOSSIP or len(self.data) > MAX_PACKET:
            raise ValueError("bad packet")
        other = self.take(8) if PING_REQ <= message <= FORWARDED_ACK else None
        number = self.take(1) if message != GOSSIP else None
        packet = Packet(message, other, number, self.take(8), self.incarnation(), self.take(8),
                        [self.status() for _ in range(self.count())])
        if self.rest():
            raise ValueError("the packet is too long")
        return packet

    def relay(self):
        """Returns the leg, the short id of the other end, and the message: its bytes, its kind and its body."""
        leg, other, start = self.number(32), self.take(8), self.at
        variant = self.number(32)
        if leg > FROM or variant >= len(RELAYED):
            raise ValueError("bad relay")
        kind = RELAYED[variant]
        body = Reader(self.take(self.number(16))).packet() if kind == SWIM else READ[kind](self)
        return leg, other, self.data[start:self.at], kind, body

    def row(self):
        member = self.update()
        member.version, _length = self.number(64), self.number(16)
        return member

    def buckets(self):
        """A set of buckets: 64 in each number."""
        words = [self.number(64) for _ in range(self.number(16))]
        if len(words) not in (1, 2, 4, 8):
            raise ValueError("bad number of buckets")
        return words

    def sync(self):
        """Returns the variant and its content."""
        variant = self.number(32)
        if variant == DIGEST:
            return variant, self.number(64)
        if variant == BUCKETS:
            fineness, salt, digests = self.byte(), self.number(16), self.take(512)
            self.number(16)  # the longest datagram that it wants: the pages here are short
            if fineness > 3:
                raise ValueError("bad number of buckets")
            return variant, (fineness, salt, digests)
        if variant == NEXT:
            return variant, (self.buckets(), self.hash(), self.number(16))
        if variant != PAGE:
            raise ValueError("bad sync")
        return variant, (self.buckets(), self.option(self.hash) or b"", self.hash(), self.byte(), self.byte(),
                         [self.row() for _ in range(self.number(16))])

    def many(self, read):
        return [read() for _ in range(self.number(64))]

    def stream(self):
        return self.hash(), self.u64()

    def part(self):
        part = Part(self.stream(), self.number(62), self.byte(), self.byte(), self.number(64),
                    self.take(self.number(16)).decode(), self.take(self.number(16)))
        if part.number <= part.before or not 1 <= len(part.topic.encode()) <= 128:
            raise ValueError("bad part")
        return part

    def stream_row(self):
        """Name, session, last number, first one for the newcomer, seconds"""
        return self.name(), self.u64(), self.number(64), self.number(64), self.byte()

    def message(self):
        """Returns the variant and its content."""
        variant = self.number(32)
        if variant > LATEST:
            raise ValueError("bad message")
        return variant, {
            NEW: lambda: self.many(self.part),
            REPEATED: lambda: self.many(self.part),
            RECEIVED: lambda: self.many(lambda: self.number(64)),
            MISSING: lambda: self.many(lambda: (self.stream(), self.number(64), self.number(64))),
            # digests of the streams and of the latest messages, rows before these, last, rows
            STREAMS: lambda: (self.number(64), self.number(64), self.option(lambda: self.number(16)), self.byte(),
                              self.many(self.stream_row)),
            COMPARE: lambda: (self.number(16), self.option(lambda: self.number(32))),
            ASK_LATEST: lambda: None,
            LATEST: lambda: self.many(lambda: (self.name(), self.part())),
        }[variant]()


# How the body of each kind is read. A body of another kind is skipped.
READ = {
    # versions, nonce, address dialled, node looked for, time
    HELLO: lambda r: (r.take(2), r.number(64), r.address(), r.option(r.name), r.number(64)),
    # nonce, versions, address of the caller, challenge, newer session, port
    HELLO_ACK: lambda r: (r.number(64), r.take(2), r.address(), r.hash(), r.option(r.u64),
                      r.option(lambda: r.number(16))),
    # nonce, challenge, versions, address dialled
    PROOF: lambda r: (r.number(64), r.hash(), r.take(2), r.address()),
    WELCOME: lambda r: r.number(64),
    REFUSED: lambda r: (r.number(64), r.hash(), r.byte(), r.take(2), r.option(r.address)),
    SWIM: Reader.packet,
    # token, incarnation that is suspect or down
    PROBE: lambda r: (r.take(4), r.option(lambda: r.number(16))),
    # token, incarnation of the member that answers
    PROBE_ACK: lambda r: (r.take(4), r.number(16)),
    RELAY: Reader.relay,
    UPDATES: lambda r: [r.update() for _ in range(r.count())],
    # token, address to which it goes, incarnation that is suspect or down
    ECHO: lambda r: (r.number(64), r.option(r.address), r.option(lambda: r.number(16))),
    LEAVING: lambda r: None,
    LEAVING_ACK: lambda r: None,
    INTRODUCE: lambda r: (r.name(), r.endpoints()),
    MESSAGE: Reader.message,
    SYNC: Reader.sync,
}


def read_sections(kind, data):
    """Returns the sender, the body and the digest of a datagram."""
    read = {S_SENDER: lambda r: (r.name(), r.endpoints(), r.number(16)), S_DIGEST: lambda r: r.number(64)}
    if kind in READ:
        read[S_BODY] = READ[kind]
    found, reader = {}, Reader(data)
    while reader.rest():
        section_type = reader.byte()
        payload = Reader(reader.take(int.from_bytes(reader.take(2), "big")))
        if section_type in read:
            found[section_type] = read[section_type](payload)
            if payload.rest():
                raise ValueError(f"section {section_type} is too long")
    if S_SENDER not in found or (kind in READ and S_BODY not in found):
        raise ValueError("a section is missing")
    return found[S_SENDER], found.get(S_BODY), found.get(S_DIGEST)


def derive_key(cookie, cluster):
    """Returns the HMAC key and the key id."""
    stripped = cookie.strip("\ufeff \t\r\n")
    if re.fullmatch("[0-9a-fA-F]{64}", stripped):
        secret = bytes.fromhex(stripped)
    else:
        secret = hashlib.pbkdf2_hmac("sha512", cookie.encode(), b"chisme cookie v1", 42_000, 32)
    # HKDF-SHA-256, two blocks
    prk = hmac.digest(bytes(32), secret, "sha256")
    info = b"chisme datagram key v1 " + cluster.encode()
    first = hmac.digest(prk, info + b"\1", "sha256")
    return first, hmac.digest(prk, first + info + b"\2", "sha256")[:4]


def mix(x):
    """The finaliser of SplitMix64."""
    x = (x + 0x9E3779B97F4A7C15) & U64
    x = (x ^ x >> 30) * 0xBF58476D1CE4E5B9 & U64
    x = (x ^ x >> 27) * 0x94D049BB133111EB & U64
    return x ^ x >> 31


def hash_of(name):
    return hashlib.sha256(name.encode()).digest()[:16]


def words(buckets):
    return varint(len(buckets)) + b"".join(map(varint, buckets))


def digest(rows):
    """The sum of the digests of (name hash, session, version)."""
    return sum(mix(mix(mix(int.from_bytes(h[:8], "big")) ^ session) ^ version) for h, session, version in rows) & U64


def bucket(name_hash, fineness):
    return int.from_bytes(name_hash[:8], "big") >> 58 - fineness


def short_digests(rows, fineness, salt):
    """The digests of 64, 128, 256 or 512 buckets, in 512 bytes."""
    sums = [0] * (64 << fineness)
    for row in rows:
        sums[bucket(row[0], fineness)] += digest([row])
    return b"".join(mix(s & U64 ^ mix(salt)).to_bytes(8, "big")[:8 >> fineness] for s in sums)


def about(name_hash, session):
    """The key of a stream."""
    return name_hash + u64(session)


@dataclass
class Member:
    name: str
    endpoints: tuple  # IPv4 and IPv6 address; either may be None
    session: int
    incarnation: int = 0
    status: int = ALIVE
    since: float = 0.0  # when it took this status here
    version: int = 0    # of its record, as far as a page has told

    def __post_init__(self):
        self.hash = hash_of(self.name)

    @property
    def short_id(self):
        """How foca packets and relays name this process."""
        return self.hash[:4] + ((self.session ^ self.session >> 32) & 0xFFFFFFFF).to_bytes(4, "big")

    @property
    def up(self):
        return self.status <= SUSPECT

    @property
    def rank(self):
        """Of two updates about one session, the one with the higher rank counts."""
        return (self.status == LEFT, self.incarnation, min(self.status, DOWN))

    def encode(self):
        """This member sends no Down, which would need a cause."""
        return (text(self.name) + endpoints(self.endpoints) + u64(self.session) + varint(self.incarnation)
                + bytes([self.status]))


@dataclass(frozen=True)
class Packet:
    """A packet of foca. It names members by their short ids."""
    message: int
    other: bytes    # the target or the origin of an indirect probe
    number: bytes   # of the probe
    author: bytes
    incarnation: int
    receiver: bytes
    statuses: list  # short id, incarnation, ALIVE or SUSPECT


@dataclass(frozen=True)
class Part:
    """A part of a message, or all of it."""
    stream: tuple  # name hash and session of its sender
    number: int
    before: int    # parts of the message before it
    after: int
    version: int   # 0 unless it replaces the latest message of its topic
    topic: str
    content: bytes

    def encode(self):
        return (about(*self.stream) + varint(self.number) + bytes([self.before, self.after]) + varint(self.version)
                + text(self.topic) + varint(len(self.content)) + self.content)


@dataclass
class Stream:
    """What is known of the messages of one session of a sender."""
    name: str
    next: int             # the number that its readers wait for
    last: int = 0         # the highest number
    changed: float = 0.0  # when that was new
    since: float = 0.0    # when the next one was found missing
    asked: int = 0        # how often others were asked for it
    holder: str = ""      # the member that had a later one

    def seconds(self):
        """For how long others may still lack the last message."""
        return max(0, round(self.changed + KEEP - time.monotonic()))


# ---------------------------------------------------------------- messages

class Messages:
    """Sends, receives and forwards messages, and finds those that are missing."""

    def __init__(self, node, to_publish):
        self.node, self.to_publish = node, to_publish
        self.streams = {}           # name hash and session of the sender -> Stream
        self.kept = OrderedDict()   # stream and number -> part, time of its arrival
        self.started = time.monotonic()
        self.kept_since = self.started  # everything that has come since then is kept
        self.latest = {}            # topic -> version and name of the sender, part
        self.unconfirmed = {}       # number -> part of this member, names of members that have it, time, tries
        self.newcomer = True        # it does not know yet what others sent before it started
        self.joined = None          # when the first other member was up
        self.silent = True          # nobody has been heard lately
        self.compared = self.asked_latest = self.tell_at = self.pause = 0.0

    def others(self):
        return self.node.all_up()[1:]

    def own(self):
        """Returns the stream of this member, and its key."""
        me = self.node.me
        return self.streams.setdefault((me.hash, me.session), Stream(me.name, 1)), (me.hash, me.session)

    # ------------------------------------------------------------ sending

    def send(self, member, variant, payload=b""):
        self.node.send(MESSAGE, bytes([variant]) + payload, member.session, member.endpoints[0])

    def send_list(self, members, variant, items):
        """Sends encoded items in as many datagrams as they need."""
        while items:
            count, size = 1, len(items[0])
            while count < len(items) and size + len(items[count]) <= MAX_LIST:
                size += len(items[count])
                count += 1
            for member in members:
                self.send(member, variant, varint(count) + b"".join(items[:count]))
            items = items[count:]

    def publish(self, topic, content):
        own, key = self.own()
        pieces = [content[at:at + PART] for at in range(0, len(content), PART)] or [b""]
        for n, piece in enumerate(pieces):
            part = Part(key, own.last + 1, n, len(pieces) - 1 - n, 0, topic, piece)
            own.last, own.next = part.number, part.number + 1
            self.keep(part)
            self.unconfirmed[part.number] = part, set(), time.monotonic(), 0
        self.note_change(own)

    def repeat(self, now):
        """Sends what two others have not acknowledged."""
        for number, (part, names, start, tries) in list(self.unconfirmed.items()):
            lacking = [m for m in self.others() if m.name not in names]
            if len(names) >= 2 or not lacking or tries == MAX_TRIES:
                del self.unconfirmed[number]
            elif now >= start + REPEAT * tries:
                self.unconfirmed[number] = part, names, start, tries + 1
                self.send_list(lacking[:RECEIVERS], NEW, [part.encode()])

    # ------------------------------------------------------------ receiving

    def receive(self, peer, body):
        variant, content = body
        if variant in (NEW, REPEATED):
            self.on_parts(peer, content, variant == NEW)
        elif variant == RECEIVED:
            for number in content:
                if number in self.unconfirmed:
                    self.unconfirmed[number][1].add(peer.name)
        elif variant == MISSING:
            found = [part.encode() for key, first, last in content for (of, number), (part, _) in self.kept.items()
                     if of == key and first <= number <= last]
            self.send_list([peer], REPEATED, found[:64])
        elif variant == STREAMS:
            self.on_streams(peer, *content)
        elif variant == COMPARE:
            self.tell([peer], *content)
        elif variant == ASK_LATEST:
            self.send_list([peer], LATEST, [text(name) + part.encode() for (_, name), part in self.latest.values()])
        else:
            for name, part in content:
                self.hand_out(name, [part])

    def on_parts(self, peer, parts, new):
        to_forward = []
        for part in parts:
            sender = self.streams.get(part.stream) or self.node.by_hash(part.stream[0])
            is_first = part.number == part.before + 1
            if not sender or self.newcomer and part.stream not in self.streams and not is_first:
                continue
            stream = self.learn(part.stream, sender.name, part.number, peer)
            if not stream:
                continue
            if new and part.stream == (peer.hash, peer.session):
                self.send(peer, RECEIVED, varint(1) + varint(part.number))
            if part.number >= stream.next and (part.stream, part.number) not in self.kept:
                self.keep(part)
                to_forward.append(part.encode())
                self.advance(part.stream, stream)
        if new:
            others = [m for m in self.others() if m.name != peer.name]
            self.send_list(random.sample(others, min(len(others), RECEIVERS)), NEW, to_forward)

    def keep(self, part):
        self.kept[part.stream, part.number] = part, time.monotonic()
        if len(self.kept) > MAX_KEPT:
            self.forget_oldest()

    def forget_oldest(self):
        self.kept_since = self.kept.popitem(last=False)[1][1]

    def message_at(self, key, number):
        """Returns the parts of the message with this number, or None if one of them is missing."""
        part, _ = self.kept.get((key, number), (None, 0))
        if not part or part.before:
            return None
        parts = [self.kept.get((key, number + n), (None, 0))[0] for n in range(part.after + 1)]
        return None if None in parts else parts

    def advance(self, key, stream):
        """Hands out the messages that follow without a gap."""
        while parts := self.message_at(key, stream.next):
            stream.next += len(parts)
            stream.since, stream.asked = time.monotonic(), 0
            self.hand_out(stream.name, parts)

    def hand_out(self, name, parts):
        topic, rank = parts[0].topic, (parts[0].version, name)
        if rank[0]:
            if topic in self.latest and self.latest[topic][0] >= rank:
                return
            self.latest[topic] = rank, parts[0]
        content = b"".join(part.content for part in parts).decode(errors="replace")
        print("message", name, repr(topic), repr(content), flush=True)

    # ------------------------------------------------------------ finding what is missing

    def note_change(self, stream, age=0.0):
        """Notes that the last number of a stream has grown, and when. Others hear of it soon."""
        now = time.monotonic()
        stream.changed, self.tell_at, self.pause = now - age, now + 0.2, 0.2

    def learn(self, key, name, last, peer, following=1, age=0.0):
        """Notes the last number of a stream. Returns the stream, or None if it is not to be read."""
        own, own_key = self.own()
        if key == own_key:
            if last > own.last:  # somebody has made it up: go on above it
                own.last, own.next = last, last + 1
            return None
        stream = self.streams.get(key) or Stream(name, following)
        if last - stream.last > MAX_JUMP and key != (peer.hash, peer.session) and not self.newcomer:
            return None
        if key not in self.streams and len(self.streams) >= MAX_STREAMS:
            del self.streams[min(self.streams, key=lambda k: self.streams[k].changed)]
        self.streams[key] = stream
        if last > stream.last:
            if stream.next > stream.last:
                stream.since, stream.asked = time.monotonic(), 0
            stream.last, stream.holder = last, peer.name
            self.note_change(stream, age)
        return stream

    def told(self):
        """The streams that others are told, the one that changed last first."""
        up = {(m.hash, m.session) for m in self.node.all_up()}
        told = [(key, s) for key, s in self.streams.items() if s.last and (key in up or s.seconds())]
        return sorted(told, key=lambda row: -row[1].changed)

    def digests(self):
        latest = ((hash_of(topic), int.from_bytes(part.stream[0][:8], "big") ^ part.stream[1], part.version)
                  for topic, (_, part) in self.latest.items())
        return digest((*key, stream.last) for key, stream in self.told()), digest(latest)

    def tell(self, members, skip=None, newcomer_age=None):
        """Tells the streams that changed last, or those that a member has asked for."""
        start = time.monotonic() - (newcomer_age or 0) / 1000 - 2

        def first(key, stream):
            """The number of the first message that concerns the newcomer, 0 if that is not known."""
            if newcomer_age is None or start < self.kept_since and (key, 1) not in self.kept:
                return 0
            return min((part.number - part.before for part, at in self.kept.values()
                        if part.stream == key and at >= start), default=stream.last + 1)

        told = self.told()[skip or 0:]
        rows, size = [], 0
        for key, stream in told:
            if size > MAX_LIST - 300 or skip is None and len(rows) == 8:  # a row may have 282 bytes
                break
            rows.append(text(stream.name) + u64(key[1]) + varint(stream.last) + varint(first(key, stream))
                        + bytes([stream.seconds()]))
            size += len(rows[-1])
        last = len(rows) == len(told) and not self.newcomer
        payload = (b"".join(map(varint, self.digests())) + option(None if skip is None else varint(skip))
                   + bytes([last]) + varint(len(rows)) + b"".join(rows))
        for member in members:
            self.send(member, STREAMS, payload)

    def compare(self, member, skip=0):
        self.compared = time.monotonic()
        age = varint(min(30_000, int((self.compared - self.started) * 1000))) if self.newcomer else None
        self.send(member, COMPARE, varint(skip) + option(age))

    def on_streams(self, peer, digest, latest, skip, last, rows):
        for name, session, number, first, seconds in rows:
            key = hash_of(name), session
            if not self.newcomer:
                first = 1
            elif skip is None and key not in self.streams:
                continue
            self.learn(key, name, number, peer, first or number + 1, KEEP - seconds)
        if skip is not None and last:
            self.newcomer = False
        elif skip is not None and rows:
            self.compare(peer, skip + len(rows))
        now = time.monotonic()
        own = self.digests()
        if skip is None and digest != own[0] and now - self.compared > 1:
            self.compare(peer)
        if latest != own[1] and now - self.asked_latest > 1:
            self.asked_latest = now
            self.send(peer, ASK_LATEST)

    def ask(self, key, stream):
        """Asks for the missing parts: the member that had a later one, the sender, or a random member."""
        ranges = []
        for number in range(stream.next, min(stream.last, stream.next + MAX_KEPT) + 1):
            if (key, number) in self.kept:
                continue
            if ranges and ranges[-1][1] == number - 1:
                ranges[-1][1] = number
            else:
                ranges.append([number, number])
        name = (stream.holder, stream.name, "")[stream.asked % 3]
        others = self.others()
        member = next((m for m in others if m.name == name), None) or random.choice(others)
        self.send_list([member], MISSING, [about(*key) + varint(a) + varint(b) for a, b in ranges[:20]])
        stream.asked += 1

    def tick(self):
        now, others = time.monotonic(), self.others()
        while self.kept and now - next(iter(self.kept.values()))[1] > KEEP:
            self.forget_oldest()
        if not others:
            return
        self.joined = self.joined or now
        if now - self.joined > NEWCOMER:  # perhaps all members are newcomers
            self.newcomer = False
        for topic, content in self.to_publish:
            self.publish(topic, content.encode())
        self.to_publish = []
        self.repeat(time.monotonic())
        was_silent, self.silent = self.silent, now - self.node.heard > 1
        if not self.silent and (was_silent or self.newcomer and now - self.compared > 1):
            self.compare(random.choice(others))
        if self.pause and now >= self.tell_at:
            following = min(others, key=lambda m: (m.hash < self.node.me.hash, m.hash))
            chosen = random.choice(others)
            self.tell([following] if chosen is following else [following, chosen])
            self.pause = min(60.0, self.pause * 2)
            self.tell_at = now + self.pause
        for key, stream in self.streams.items():
            if stream.next > stream.last:
                continue
            if self.silent:  # nobody could have sent it
                stream.since, stream.asked = now, 0
            elif now - stream.since > GIVE_UP:
                print("missed", stream.name, flush=True)
                there = (n for of, n in self.kept if of == key and n > stream.next and self.message_at(key, n))
                stream.next = min(there, default=stream.last + 1)
                stream.since, stream.asked = now, 0
                self.advance(key, stream)
            elif now - stream.since >= 0.03 + REPEAT * stream.asked:
                self.ask(key, stream)


# ---------------------------------------------------------------- the node

class Node:
    def __init__(self, name, cookie, cluster, bind, seed, debug=False, messages=()):
        self.key, self.key_id = derive_key(cookie, cluster)
        self.seed, self.debug = seed, debug
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind(bind)
        self.socket.setblocking(False)
        self.me = Member(name, (self.socket.getsockname(), None), 0)
        self.start_session()
        self.members = {}            # by name, without this one
        self.windows = {}            # name -> session, highest sequence number, bits of those seen below it
        self.hello_tags = OrderedDict()  # of Hellos already answered
        self.secret = secrets.token_bytes(32)  # for challenges
        self.dials = {}              # nonce -> address, time, kind sent last
        self.changed = self.compared = self.next_tick = self.heard = time.monotonic()
        self.probed, self.token, self.probe_end = None, bytes(4), 0.0
        self.told_down = 0.0         # when a member that is down was last told so
        self.stopping = self.leaving = False
        self.acknowledged = set()    # who acknowledged Leaving
        self.messages = Messages(self, messages)

    def log(self, *words):
        if self.debug:
            print(f"{time.monotonic():.3f}", *words, file=sys.stderr, flush=True)

    def start_session(self, above=0):
        now = int(time.time() * 1000) << 22 | secrets.randbits(22)
        self.me.session = max(now, above + 1)
        self.me.incarnation = self.sent = 0

    # ------------------------------------------------------------ sending

    def send(self, kind, body, session, address):
        if not address or not ipaddress.ip_address(address[0]).is_loopback or ":" in address[0]:
            return
        self.sent += 1
        sender = text(self.me.name) + endpoints(self.me.endpoints) + varint(self.me.incarnation)
        data = (ENVELOPE.pack(1, kind, self.key_id, self.me.session, session, self.sent)
                + section(S_SENDER, sender) + section(S_BODY, body))
        if kind in (HELLO, PROOF):
            data += section(S_PADDING, bytes(max(0, PADDED - TAG - 3 - len(data))))
        try:
            self.socket.sendto(data + hmac.digest(self.key, data, "sha256")[:TAG], address)
        except OSError as error:
            self.log("send:", error)

    def send_to(self, member, kind, body, relay=None):
        """Sends a datagram to the address of a member, because a probe may come from a socket that reads no answer."""
        if relay:
            length = varint(len(body)) if kind == SWIM else b""
            body = bytes([TO]) + member.short_id + bytes([RELAYED.index(kind)]) + length + body
            member, kind = relay, RELAY
        self.send(kind, body, member.session, member.endpoints[0])

    def swim(self, to, message, relay=None):
        """Sends a foca packet without statuses. Its header spreads the incarnation of this node."""
        packet = message + self.me.short_id + varint(self.me.incarnation) + to.short_id + bytes(2)
        self.send_to(to, SWIM, packet, relay)

    def probe(self, member):
        """Sends a Probe. It tells the member if this node holds it suspect or down."""
        known = self.members.get(member.name, member)
        to_exceed = {ALIVE: None, LEFT: varint(0xFFFF)}.get(known.status, varint(known.incarnation))
        self.send_to(known, PROBE, self.token + option(to_exceed))

    def dial(self, address):
        """Begins a handshake, at most once a second with each address."""
        now = time.monotonic()
        self.dials = {n: d for n, d in self.dials.items() if now - d[1] < 5}
        if not address or any(d[0] == address and now - d[1] < 1 for d in self.dials.values()):
            return
        nonce = secrets.randbits(64)
        self.dials[nonce] = address, now, HELLO
        self.send(HELLO, VERSIONS + varint(nonce) + address_enum(address) + option(None)
                  + varint(int(time.time() * 1000)), 0, address)

    # ------------------------------------------------------------ the table of members

    def all_up(self):
        return [self.me] + [m for m in self.members.values() if m.up]

    def by_hash(self, name_hash):
        return next((m for m in self.members.values() if m.hash == name_hash), None)

    def by_short_id(self, short_id):
        return next((m for m in self.members.values() if m.short_id == short_id), None)

    def store(self, new):
        """Puts a member into the table, and reports what changes for the user."""
        old = self.members.get(new.name)
        if old is None and len(self.members) >= MAX_MEMBERS:
            return
        was_up = old is not None and old.up
        restarted = was_up and old.session != new.session
        if was_up and (restarted or not new.up):
            print("left" if new.status == LEFT else "down", new.name, flush=True)
        if new.up and (restarted or not was_up):
            print("up", new.name, flush=True)
        new.since = time.monotonic()
        if old and old.session == new.session:
            new.version = old.version
        if old is None or old.session != new.session or was_up != new.up:
            self.changed = new.since
        self.members[new.name] = new

    def apply(self, new, sender):
        """Applies an update by the rules of precedence."""
        if new.name == self.me.name:
            return self.apply_to_me(new)
        old = self.members.get(new.name)
        if old and (new.session < old.session or new.session == old.session and new.rank <= old.rank):
            return
        if old and old.up and new.status not in (ALIVE, LEFT):
            reporter = self.members.get(sender.name)
            if reporter and reporter.status == SUSPECT:
                return  # perhaps the reporter is the one that hears nobody
            if new.status == DOWN:
                # Believe it only about a member that is suspect here, too. Else suspect and ask it.
                if old.session == new.session and old.status == SUSPECT:
                    if time.monotonic() - old.since < 0.1:
                        return
                else:
                    new = replace(new, status=SUSPECT)
        self.store(replace(new))

    def apply_to_me(self, new):
        if new.session != self.me.session or new.status == ALIVE:
            return
        self.refute(U64 if new.status == LEFT else new.incarnation)

    def refute(self, incarnation):
        if incarnation >= LAST_INCARNATION:  # no member would believe this session
            self.start_session(self.me.session)
            self.dial(self.seed)
        elif incarnation >= self.me.incarnation:
            self.me.incarnation = incarnation + 1
            print("refuted", self.me.incarnation, flush=True)

    # ------------------------------------------------------------ receiving

    def is_new(self, peer, number):
        """Checks a sequence number against the replay window of the sender."""
        session, top, seen = self.windows.get(peer.name, (0, 0, 0))
        if peer.session < session:
            return False
        if peer.session > session:
            if peer.name not in self.windows and len(self.windows) >= MAX_MEMBERS:
                return False
            top, seen = number, 1
        elif number - top > MAX_JUMP or top - number >= WINDOW:
            known = self.members.get(peer.name)
            if known and known.up:
                self.dial(known.endpoints[0])  # its HelloAck will set the window
            return False
        elif number > top:
            seen = (seen << min(number - top, WINDOW) | 1) & (1 << WINDOW) - 1
            top = number
        elif seen >> top - number & 1:
            return False
        else:
            seen |= 1 << top - number
        self.windows[peer.name] = peer.session, top, seen
        return True

    def receive(self, data, source):
        """Judges a datagram, and handles it if there is no objection."""
        if not ENVELOPE.size + TAG <= len(data) <= MAX_DATAGRAM:
            return self.log("rejected: length")
        version, kind, key_id, session, receiver, number = ENVELOPE.unpack_from(data)
        tag = data[-TAG:]
        if key_id != self.key_id or not hmac.compare_digest(tag, hmac.digest(self.key, data[:-TAG], "sha256")[:TAG]):
            return self.log("rejected: key or tag")
        if receiver != (0 if kind == HELLO else self.me.session) or session == self.me.session:
            return self.log("rejected: not for us", kind)
        if kind > REFUSED and version != 1:
            return self.log("rejected: version")
        (name, where, incarnation), body, digest = read_sections(kind, data[ENVELOPE.size:-TAG])
        peer = Member(name, where if any(where) else (source, None), session, incarnation)

        if kind == HELLO:
            # It names no receiver, so a copy is recognised by its tag.
            new = tag not in self.hello_tags
            self.hello_tags[tag] = None
            if len(self.hello_tags) > MAX_HELLOS:
                self.hello_tags.popitem(last=False)
        elif kind == HELLO_ACK:
            # Its nonce proves that it is new, so it may also set the window anew.
            new = self.dials.get(body[0], (0, 0, 0))[2] == HELLO
            if new and not self.is_new(peer, number):
                self.windows[name] = session, number, (1 << WINDOW) - 1
        else:
            new = self.is_new(peer, number)
        if not new:
            return self.log("rejected: replayed", kind, name, number)
        if kind in (HELLO, PROOF) and len(data) < PADDED:
            return self.log("rejected: not padded")
        if self.leaving and kind not in (LEAVING, LEAVING_ACK):
            return None
        self.heard = time.monotonic()
        self.log("got", kind, name, body)
        self.handle(kind, peer, source, body)
        if digest is not None:
            self.on_sync(peer, source, (DIGEST, digest))

    def handle(self, kind, peer, source, body):
        if kind == HELLO:
            self.on_hello(peer, source, body)
        elif kind == HELLO_ACK:
            self.on_hello_ack(peer, source, body)
        elif kind == PROOF:
            self.on_proof(peer, source, body)
        elif kind == WELCOME:
            self.on_welcome(peer, source, body)
        elif kind == REFUSED:
            nonce = body[0]
            if nonce in self.dials:  # it stays there, so that the next attempt waits
                self.dials[nonce] = *self.dials[nonce][:2], REFUSED
                print(f"refused by {peer.name}: code {body[2]}", file=sys.stderr, flush=True)
        elif kind in RELAYED:
            self.admit(peer)
            self.on_detector(kind, body, peer.short_id, None)
        elif kind == RELAY:
            self.admit(peer)
            self.on_relay(peer, *body)
        elif kind == UPDATES:
            self.on_updates(peer, body)
        elif kind == ECHO:
            token, _to, suspected = body
            if suspected is not None:
                self.refute(suspected)
            self.send(ECHO_REPLY, varint(token), peer.session, source)
        elif kind == LEAVING:
            self.apply(replace(peer, status=LEFT), peer)
            self.send(LEAVING_ACK, b"", peer.session, source)
        elif kind == LEAVING_ACK:
            self.acknowledged.add(peer.name)
        elif kind == INTRODUCE:
            self.dial(body[1][0])
        elif kind == MESSAGE and self.admit(peer):
            self.messages.receive(peer, body)
        elif kind == SYNC:
            self.on_sync(peer, source, body)

    # ------------------------------------------------------------ handshake

    def challenge(self, peer, source, age=0):
        period = int(time.monotonic() // 10) - age
        covered = u64(peer.session) + peer.hash + ip_port(source) + u64(period)
        return hmac.digest(self.secret, covered, "sha256")[:16]

    def on_hello(self, peer, source, hello):
        known = self.members.get(peer.name)
        over = known.session if known and not known.up and known.session > peer.session else None
        self.send(HELLO_ACK, varint(hello[1]) + VERSIONS + address_enum(source)
                  + self.challenge(peer, source) + option(over and u64(over)) + option(None), peer.session, source)

    def on_hello_ack(self, peer, source, ack):
        nonce, _, _, challenge, newer, _ = ack
        address, started, _ = self.dials.pop(nonce)
        if newer and newer > self.me.session:
            self.start_session(newer)
            return self.dial(address)
        self.dials[nonce] = address, started, PROOF
        self.send(PROOF, varint(nonce) + challenge + VERSIONS + address_enum(address), peer.session, source)

    def on_proof(self, peer, source, proof):
        nonce, challenge, _, _ = proof
        if challenge not in (self.challenge(peer, source), self.challenge(peer, source, 1)):
            return
        if peer.name == self.me.name:  # code 3: a live node holds the name
            return self.send(REFUSED, varint(nonce) + bytes(16) + b"\3" + VERSIONS
                             + option(address_enum(self.me.endpoints[0])), peer.session, source)
        self.send(WELCOME, varint(nonce), peer.session, source)
        self.admit(peer)

    def on_welcome(self, peer, source, nonce):
        if self.dials.pop(nonce, (0, 0, 0))[2] == PROOF and self.admit(peer):
            self.send_buckets(peer, source)

    def admit(self, peer):
        """Takes the sender of a datagram for alive. If it is down here, tells it so, and returns False."""
        self.apply(peer, peer)
        known = self.members.get(peer.name)
        if known and known.session == peer.session and not known.up:
            # Two members that hold each other down would otherwise probe each other without a pause.
            if time.monotonic() - self.told_down >= TICK:
                self.told_down = time.monotonic()
                self.probe(known)
            return False
        return True

    # ------------------------------------------------------------ failure detection

    def on_updates(self, peer, updates):
        for update in updates:
            if update.name == self.me.name:
                self.apply_to_me(update)
        if self.admit(peer):
            for update in updates:
                self.apply(update, peer)

    def on_relay(self, peer, leg, other, message, kind, body):
        if leg == FROM:
            self.on_detector(kind, body, other, peer)
        elif target := self.by_short_id(other):
            self.send_to(target, RELAY, bytes([FROM]) + peer.short_id + message)

    def on_detector(self, kind, body, short_id, relay):
        """Handles a foca packet, a Probe or a ProbeAck. The answer goes back through the relay, if there is one."""
        author = self.by_short_id(short_id)
        if not author:
            return
        if kind == SWIM:
            self.on_packet(body, author, relay)
        elif kind == PROBE:
            token, to_exceed = body
            if to_exceed is not None:
                self.refute(to_exceed)
            self.send_to(author, PROBE_ACK, token + varint(self.me.incarnation), relay)
        elif body[0] == self.token:
            self.apply(replace(author, incarnation=body[1], status=ALIVE), author)
            if self.probed and self.probed.name == author.name:
                self.probed = None

    def on_packet(self, packet, author, relay):
        if packet.author != author.short_id or packet.receiver != self.me.short_id:
            return
        for short_id, incarnation, state in packet.statuses:
            if short_id == self.me.short_id and state == SUSPECT:
                self.refute(incarnation)
        if not author.up:
            return
        # No packet brings a member up.
        for short_id, incarnation, state in [(packet.author, packet.incarnation, ALIVE), *packet.statuses]:
            member = self.by_short_id(short_id)
            if member and member.up:
                self.apply(replace(member, incarnation=incarnation, status=state), author)
        other = self.by_short_id(packet.other)
        if packet.message == PING:
            self.swim(author, bytes([ACK]) + packet.number, relay)
        elif packet.message == INDIRECT_PING:
            self.swim(author, bytes([INDIRECT_ACK]) + packet.other + packet.number, relay)
        elif packet.message == PING_REQ and other:
            self.swim(other, bytes([INDIRECT_PING]) + packet.author + packet.number)
        elif packet.message == INDIRECT_ACK and other:
            self.swim(other, bytes([FORWARDED_ACK]) + packet.author + packet.number)

    def tick(self):
        now = time.monotonic()
        if now < self.next_tick:
            return
        late, self.next_tick = now - self.next_tick > 0.5, now + TICK
        if late:  # this process was stopped: nobody else is to blame
            self.probed = None
        others = [m for m in self.members.values() if m.up]
        if not others:
            self.dial(self.seed)
        for member in others:
            if member.status == SUSPECT:
                if late:
                    member.since = now
                if now - member.since >= SUSPICION:
                    self.store(replace(member, status=DOWN))
                else:
                    self.probe(member)
        # One member at a time is asked until it answers; without an answer, it is suspect after a period.
        if now >= self.probe_end:
            if self.probed:
                known = self.members.get(self.probed.name)
                if known and known.status == ALIVE and known.session == self.probed.session:
                    self.store(replace(known, status=SUSPECT))
            alive = [m for m in self.members.values() if m.status == ALIVE]
            self.probed = random.choice(alive) if alive else None
            self.token, self.probe_end = secrets.token_bytes(4), now + PROBE_PERIOD
        if self.probed:
            self.probe(self.probed)

    # ------------------------------------------------------------ anti-entropy

    def up_rows(self):
        return [(m.hash, m.session, m.version) for m in self.all_up()]

    def send_buckets(self, peer, source):
        self.compared = time.monotonic()
        salt = random.getrandbits(16)
        self.send(SYNC, bytes([BUCKETS, 0]) + varint(salt) + short_digests(self.up_rows(), 0, salt)
                  + varint(MAX_DATAGRAM), peer.session, source)

    def on_sync(self, peer, source, body):
        variant, content = body
        if variant == DIGEST:
            if content != digest(self.up_rows()) and time.monotonic() - max(self.changed, self.compared) > 1:
                self.send_buckets(peer, source)
        elif variant == BUCKETS:
            fineness, salt, theirs = content
            ours, length = short_digests(self.up_rows(), fineness, salt), 8 >> fineness
            buckets = [0] * (1 << fineness)
            for n in range(64 << fineness):
                if ours[n * length:][:length] != theirs[n * length:][:length]:
                    buckets[n // 64] |= 1 << n % 64
            if any(buckets):
                self.send_pages(peer, source, buckets, b"", END, True, self.rows(buckets, b"", END))
        elif variant == PAGE:
            buckets, above, up_to, complete, more, updates = content
            for update in updates:
                self.apply(update, peer)
                known = self.members.get(update.name)
                if known and known.session == update.session:
                    known.version = max(known.version, update.version)
            if complete:  # answer with what the page lacks
                theirs = {u.name: (u.session, u.incarnation) for u in updates}
                lacking = [m for m in self.rows(buckets, above, up_to)
                           if (m.session, m.incarnation) > theirs.get(m.name, (0, 0))]
                if lacking:
                    self.send_pages(peer, source, buckets, above, up_to, False, lacking)
            if more:
                self.send(SYNC, bytes([NEXT]) + words(buckets) + up_to + varint(MAX_DATAGRAM), peer.session, source)
        else:
            buckets, above, _ = content
            self.send_pages(peer, source, buckets, above, END, True, self.rows(buckets, above, END))

    def rows(self, buckets, above, up_to):
        """The members that a page tells: those that are up, and those that left."""
        told = [m for m in [self.me, *self.members.values()] if m.up or m.status == LEFT]
        fineness = len(buckets).bit_length() - 1

        def is_asked_for(m):
            n = bucket(m.hash, fineness)
            return buckets[n // 64] >> n % 64 & 1 and above < m.hash <= up_to
        return sorted(filter(is_asked_for, told), key=lambda m: m.hash)

    def send_pages(self, peer, source, buckets, above, up_to, complete, rows):
        """Sends at most 16 pages. If there are more, the last one asks for a Next."""
        for n in range(16):
            page, size = 0, 0
            while page < len(rows) and size < 500:
                size += len(rows[page].encode())
                page += 1
            rest = rows[page:]
            end = rows[page - 1].hash if rest else up_to
            more = bool(rest) and complete and n == 15
            payload = (words(buckets) + option(above or None) + end
                       + bytes([complete, more]) + varint(page))
            # This member keeps no records, so it has none to offer: version 0, length 0.
            payload += b"".join(m.encode() + bytes(2) for m in rows[:page])
            self.send(SYNC, bytes([PAGE]) + payload, peer.session, source)
            if not rest:
                break
            rows, above = rest, end

    # ------------------------------------------------------------ running

    def read(self, timeout):
        """Waits for datagrams, and handles those that are there."""
        select.select([self.socket], [], [], timeout)
        for _ in range(256):
            try:
                data, source = self.socket.recvfrom(MAX_DATAGRAM + 1)
            except OSError:
                return
            try:
                self.receive(data, source)
            except Exception as error:  # no datagram may end the process
                self.log("rejected:", repr(error), data.hex())

    def stop(self, *_):
        self.stopping = True

    def run(self):
        while not self.stopping:
            self.tick()
            self.messages.tick()
            self.read(0.05)
        self.leave()

    def leave(self):
        self.leaving = True
        end, again = time.monotonic() + 1, 0.0
        others = [m for m in self.members.values() if m.up]
        while len(self.acknowledged) < min(3, len(others)) and time.monotonic() < end:
            if time.monotonic() >= again:
                again = time.monotonic() + 0.15
                for member in others:
                    if member.name not in self.acknowledged:
                        self.send(LEAVING, b"", member.session, member.endpoints[0])
            self.read(0.02)


def loopback(value):
    host, _, port = value.rpartition(":")
    if not ipaddress.IPv4Address(host).is_loopback:
        raise ValueError("not a loopback address")
    return host, int(port)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--name", required=True)
    parser.add_argument("--cookie", required=True)
    parser.add_argument("--cluster", default="default")
    parser.add_argument("--bind", required=True, type=loopback, metavar="127.0.0.1:PORT")
    parser.add_argument("--connect", required=True, type=loopback, metavar="127.0.0.1:PORT")
    parser.add_argument("--publish", nargs=2, action="append", default=[], metavar=("TOPIC", "TEXT"),
                        help="publish a message as soon as another member is up (repeatable)")
    parser.add_argument("--debug", action="store_true", help="tell on stderr what is received and rejected")
    options = parser.parse_args()
    if not NAME.fullmatch(options.name) or len(options.name) > 255:
        parser.error("the name must be NAME@HOST")
    node = Node(options.name, options.cookie, options.cluster, options.bind, options.connect, options.debug,
                options.publish)
    signal.signal(signal.SIGTERM, node.stop)
    signal.signal(signal.SIGINT, node.stop)
    node.run()


if __name__ == "__main__":
    main()
