#!/usr/bin/env python3
"""A minimal chisme cluster member (protocol version 2), written from protocol.md.

It joins, sends all mandatory replies, keeps a member table and runs a simple failure detector. It
receives records, deltas and messages, and requests any that are missing. Its record holds the --tag
values, and it publishes the --publish messages as soon as a peer is up.

It does not forward broadcasts or store deltas, ignores name conflicts and IPv6, and only sends to
loopback addresses.

Lines on stdout:
- `up NAME`, `down NAME`, `left NAME`, `refuted INCARNATION`
- `delta NAME VERSION`, `record NAME TAGS SERVICES`, `message FROM 'TOPIC' 'TEXT'`
- `missed`, when it skips messages, or when a member goes down or comes back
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
from collections import OrderedDict, namedtuple
from dataclasses import dataclass, field, replace

from envelope import TAG, Keys

# The datagram kinds, followed by the section types (`S_*`).
HELLO, HELLO_ACK, PROOF, WELCOME, REFUSED, SWIM, ECHO, ECHO_REPLY, LEAVING, LEAVING_ACK, INTRODUCE = range(1, 12)
TRANSFER, PROBE, PROBE_ACK, RELAY, UPDATES = range(15, 20)
REDIAL, REDIAL_ACK = 21, 22
SYNC = 0x40
S_SENDER, S_BODY, S_DIGEST, S_PADDING = range(1, 5)
# Variants of a Sync body.
DIGEST, BUCKETS, PAGE, NEXT, ROWS, QUERY, QUERY_PAGE = range(7)
# foca message types. A foca packet is the body of a Swim datagram.
PING, ACK, PING_REQ, INDIRECT_PING, INDIRECT_ACK, FORWARDED_ACK, GOSSIP = range(7)
# `TO` and `FROM` are the two legs of a relayed message. `RELAYED` lists the datagram kinds that can
# be relayed, indexed by variant tag.
TO, FROM, TO_SUSPECT = range(3)
RELAYED = SWIM, PROBE, PROBE_ACK
# The types of item in a Transfer datagram, followed by the kinds of content.
NEW, REQUESTED, REQUEST, MESSAGE_ACK, CHECKPOINT, OFFER = range(6)
RECORD, MESSAGE, DELTA = range(3)
# Delta instructions.
COPY, ADD = range(2)
# Member flags.
HAS_RECORD, ACCEPTS_LIFELINES = 1, 2
# The bits that say which fields of a member's endpoints follow.
HAS_IPV4, HAS_IPV6, HAS_MORE = 1, 2, 4
# What an Echo says about its receiver.
UNACCUSED, ACCUSED, HAS_LEFT = range(3)
READY = b"\1"
MAX_FREEZE = 20  # in units of 500 ms

ALIVE, SUSPECT, DOWN, FORGOTTEN, LEFT = range(5)
NO_RESPONSE, PROCESS_EXITED, FROZEN, RESTARTED = range(4)  # why a member is down
LAST_INCARNATION = 2**16 - 257
ENVELOPE = struct.Struct(">BB4sQQQ")  # version, kind, key id, sender, receiver, sequence number
MAX_DATAGRAM, PADDED, MAX_PACKET = 1232, 448, 360
VERSIONS = bytes([2, 2])
WINDOW, MAX_JUMP = 1024, 2**20    # replay protection
MAX_MEMBERS, MAX_HELLOS = 65536, 16384
PROBE_PERIOD, SUSPICION, TICK = 1.0, 2.25, 0.2
END = b"\xff" * 16                # the upper bound of the last Sync page
FRAGMENT, MAX_BITMAP = 272, 35
MAX_CONTENT = {RECORD: 75776, MESSAGE: 16385, DELTA: 75776}
NOTHING_ELSE = bytes(4)           # ends a record: no services, maintenance, candidacies or addresses
OWN_ADDRESS = 4                   # the location of a service that is followed by an address
MAX_ANSWER = 64                   # fragments that this member requests at a time
MAX_KEPT = 1024                   # cap on stored messages, and on partial reassemblies
MAX_REQUESTS = 16                 # message requests per sender per tick
REQUEST_TICKS, CONFIRM_TICKS = 15, 25
NEWCOMER = 5.0                    # seconds after the join in which earlier messages are skipped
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
    ipv4, ipv6 = pair
    present = (HAS_IPV4 if ipv4 else 0) | (HAS_IPV6 if ipv6 else 0)
    return bytes([present]) + b"".join(ip_port(a) for a in pair if a)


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

    def text(self):
        return self.take(self.number(16)).decode()

    def name(self):
        name = self.text()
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
        present = self.byte()
        if present > HAS_IPV4 | HAS_IPV6 | HAS_MORE:
            raise ValueError("bad endpoints")
        ipv4 = self.ipv4() if present & HAS_IPV4 else None
        ipv6 = self.ipv6() if present & HAS_IPV6 else None
        # Skip the additional addresses, which this implementation does not use.
        for _ in range(self.number(64) if present & HAS_MORE else 0):
            self.address()
        return ipv4, ipv6

    def update(self):
        member = Member(self.name(), self.endpoints(), self.u64(), self.number(16), self.number(32),
                        self.number(16), self.byte())
        if member.status > LEFT or member.endpoints == (None, None):
            raise ValueError("bad update")
        if member.status == DOWN:
            reason, _silence, _reporter = self.byte(), self.number(32), self.option(self.name)
            if reason > RESTARTED:
                raise ValueError("bad reason")
        if member.status == LEFT:
            member.last, member.last_record = self.number(62), self.number(62)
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

    def receiver_status(self):
        """Reads what an Echo says about its receiver: the variant, and an incarnation or None."""
        variant = self.number(32)
        if variant > HAS_LEFT:
            raise ValueError("bad status")
        return variant, self.number(16) if variant == ACCUSED else None

    def packet(self):
        """Reads a foca packet, which must consume all remaining bytes."""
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
        """Reads a Relay body.

        Returns the leg, the short id of the member at the far end, and the relayed message's raw
        bytes, kind and parsed body.
        """
        leg, other, start = self.number(32), self.take(8), self.at
        if leg == TO_SUSPECT:
            # Forward the probe without probing the host, which is optional.
            body = READ[PROBE](self)
            return TO, other, bytes([RELAYED.index(PROBE)]) + self.data[start:self.at], PROBE, body
        variant = self.number(32)
        if leg > FROM or variant >= len(RELAYED):
            raise ValueError("bad relay")
        kind = RELAYED[variant]
        body = Reader(self.take(self.number(16))).packet() if kind == SWIM else READ[kind](self)
        return leg, other, self.data[start:self.at], kind, body

    def row(self):
        """Reads a Sync page row: the update, the record version and the checkpoint."""
        return self.update(), self.number(62), self.number(62)

    def buckets(self):
        """Reads a bucket bitmap as a list of 64-bit words."""
        words = [self.number(64) for _ in range(self.number(16))]
        if len(words) not in (1, 2, 4, 8):
            raise ValueError("bad number of buckets")
        return words

    def sync(self):
        """Reads a Sync body and returns its variant and content."""
        variant = self.number(32)
        if variant == DIGEST:
            return variant, self.number(64)
        if variant == BUCKETS:
            fineness, salt, digests = self.byte(), self.number(16), self.take(512)
            self.number(16)  # ignore the peer's datagram size limit: our pages are short
            if fineness > 3:
                raise ValueError("bad number of buckets")
            return variant, (fineness, salt, digests)
        if variant == NEXT:
            return variant, (self.buckets(), self.hash(), self.number(16))
        if variant == ROWS:
            return variant, self.many(self.row)
        if variant == QUERY:
            return variant, (self.hash(), self.number(16))
        if variant not in (PAGE, QUERY_PAGE):
            raise ValueError("bad sync")
        return variant, (self.buckets(), self.option(self.hash) or b"", self.hash(), self.byte(), self.many(self.row))

    def many(self, read):
        return [read() for _ in range(self.number(64))]

    def id(self):
        content_id = Id(self.hash(), self.u64(), self.number(32), self.number(62))
        if content_id.kind > DELTA or not content_id.number:
            raise ValueError("bad id")
        return content_id

    def fragment(self):
        content_id, length, index, data = self.id(), self.number(32), self.number(16), self.take(self.number(16))
        if length > MAX_CONTENT[content_id.kind] or not data or len(data) != min(FRAGMENT, length - index * FRAGMENT):
            raise ValueError("bad fragment")
        return content_id, length, index, data

    def bitmap(self):
        length = self.number(16)
        if length > MAX_BITMAP:
            raise ValueError("bad bitmap")
        return int.from_bytes(self.take(length), "little")

    def item(self):
        """Reads a Transfer item and returns its variant and fields."""
        variant = self.number(32)
        if variant in (NEW, REQUESTED):
            return variant, self.fragment()
        if variant == REQUEST:
            return variant, (self.id(), self.bitmap(), self.byte())
        if variant == MESSAGE_ACK:
            return variant, self.number(62)
        if variant == CHECKPOINT:
            return variant, (self.name(), self.u64(), self.number(62))
        if variant == OFFER:
            return variant, self.id()
        raise ValueError("bad item")

    def tags(self):
        return dict(self.many(lambda: (self.text(), self.text())))

    def service(self):
        """Reads a service and returns its name, version, port, status, weight and metadata.

        The other fields are discarded. The length in front says where the service ends.
        """
        fields = Reader(self.take(self.number(32)))
        name = fields.text()
        if fields.byte() == OWN_ADDRESS:
            fields.text()
        port, status, weight, version = fields.number(16), fields.byte(), fields.number(16), fields.text()
        fields.many(fields.text)
        return name, version, port, status, weight, fields.tags()


# The body parser for each datagram kind. Bodies of other kinds are skipped.
READ = {
    # versions, nonce, dialled address, expected node name, time
    HELLO: lambda r: (r.take(2), r.number(64), r.address(), r.option(r.name), r.number(64)),
    # nonce, versions, caller's address, challenge, newer session, port
    HELLO_ACK: lambda r: (r.number(64), r.take(2), r.address(), r.hash(), r.option(r.u64),
                      r.option(lambda: r.number(16))),
    # nonce, challenge, versions, dialled address
    PROOF: lambda r: (r.number(64), r.hash(), r.take(2), r.address()),
    # nonce, whether the sender is ready, rejection
    WELCOME: lambda r: (r.number(64), r.byte(), r.option(lambda: (r.address(), r.byte()))),
    # the refused message's challenge or nonce, code, versions, the holder of the name
    REFUSED: lambda r: (r.hash() if r.byte() else r.number(64), r.byte(), r.take(2), r.option(r.address)),
    SWIM: Reader.packet,
    # token, incarnation to refute
    PROBE: lambda r: (r.take(4), r.option(lambda: r.number(16))),
    # token, responder's incarnation
    PROBE_ACK: lambda r: (r.take(4), r.number(16)),
    RELAY: Reader.relay,
    UPDATES: lambda r: [r.update() for _ in range(r.count())],
    # token, destination address, the receiver's status
    ECHO: lambda r: (r.number(64), r.option(r.address), r.receiver_status()),
    # last message, last record version, a member that does not answer
    LEAVING: lambda r: (r.number(62), r.number(62), r.option(r.hash)),
    LEAVING_ACK: lambda r: r.byte() == 2 and (r.number(62), r.number(62)),
    # nonce, time
    REDIAL: lambda r: (r.number(64), r.take(8)),
    INTRODUCE: lambda r: (r.name(), r.endpoints()),
    TRANSFER: lambda r: r.many(r.item),
    SYNC: Reader.sync,
}


def read_sections(kind, data):
    """Returns the sender, the body and the digest of a datagram."""
    read = {S_SENDER: lambda r: (r.name(), r.endpoints(), r.number(16), r.number(32), r.number(16)),
            S_DIGEST: lambda r: r.number(64)}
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
    if (kind != REDIAL and S_SENDER not in found) or (kind in READ and S_BODY not in found):
        raise ValueError("a section is missing")
    return found.get(S_SENDER), found.get(S_BODY), found.get(S_DIGEST)


def mix(x):
    """The SplitMix64 finaliser."""
    x = (x + 0x9E3779B97F4A7C15) & U64
    x = (x ^ x >> 30) * 0xBF58476D1CE4E5B9 & U64
    x = (x ^ x >> 27) * 0x94D049BB133111EB & U64
    return x ^ x >> 31


def hash_of(name):
    return hashlib.sha256(name.encode()).digest()[:16]


def words(buckets):
    return varint(len(buckets)) + b"".join(map(varint, buckets))


def digest(members):
    return sum(member.digest for member in members) & U64


def bucket(name_hash, fineness):
    return int.from_bytes(name_hash[:8], "big") >> 58 - fineness


def short_digests(members, fineness, salt):
    """Packs the digests of 64, 128, 256 or 512 buckets into 512 bytes."""
    sums = [0] * (64 << fineness)
    for member in members:
        sums[bucket(member.hash, fineness)] += member.digest
    return b"".join(mix(s & U64 ^ mix(salt)).to_bytes(8, "big")[:8 >> fineness] for s in sums)


class Id(namedtuple("Id", "hash session kind number")):
    """Identifies a message, a record version, or the delta that produces that version."""

    def encode(self):
        return self.hash + u64(self.session) + varint(self.kind) + varint(self.number)


@dataclass
class Published:
    """This node's view of one session's record and messages."""
    record: bytes = b""
    version: int = 0     # the version of `record`
    offered: int = 0     # the highest version that any peer has announced
    next: int = 1        # the next message number to deliver
    last: int = 0        # the highest known message number
    checkpoint: int = 0
    holder: str = ""     # the peer that last announced content that we lack
    ticks: int = 0       # request ticks since a new fragment last arrived


@dataclass
class Member:
    name: str
    endpoints: tuple  # IPv4 and IPv6 address; either may be None
    session: int
    incarnation: int = 0
    flags: int = 0
    max_freeze: int = MAX_FREEZE
    status: int = ALIVE
    since: float = 0.0  # local time of the last status update
    last: int = 0       # the number of its last message, if it has left
    last_record: int = 0
    published: Published = field(default_factory=Published, repr=False)

    def __post_init__(self):
        self.hash = hash_of(self.name)

    @property
    def short_id(self):
        """The id of this process in foca packets and relayed messages."""
        return self.hash[:4] + ((self.session ^ self.session >> 32) & 0xFFFFFFFF).to_bytes(4, "big")

    @property
    def up(self):
        return self.status <= SUSPECT

    @property
    def rank(self):
        """Orders updates about the same session: the higher rank wins."""
        return (self.status == LEFT, self.incarnation, min(self.status, DOWN))

    @property
    def digest(self):
        rotated = (self.published.checkpoint << 32 | self.published.checkpoint >> 32) & U64
        return mix(mix(mix(int.from_bytes(self.hash[:8], "big")) ^ self.session) ^ self.published.version ^ rotated)

    def id(self, kind, number):
        return Id(self.hash, self.session, kind, number)

    def is_newer_than(self, update, version, checkpoint):
        """Returns whether this entry has newer information than a Sync page row."""
        if self.session != update.session:
            return self.session > update.session
        if self.rank > update.rank:
            return True
        return self.up and (self.published.version > version or self.published.checkpoint > checkpoint)

    def row(self):
        """Encodes a Sync page row. Down members are never sent, so no down reason is encoded."""
        update = (text(self.name) + endpoints(self.endpoints) + u64(self.session) + varint(self.incarnation)
                  + varint(self.flags | bool(self.published.version)) + varint(self.max_freeze) + bytes([self.status]))
        if self.status == LEFT:
            return update + varint(self.last) + varint(self.last_record) + bytes(2)
        return update + varint(self.published.version) + varint(self.published.checkpoint)


@dataclass(frozen=True)
class Packet:
    """A foca packet. Members are identified by their short ids."""
    message: int
    other: bytes    # the target or the origin of an indirect probe
    number: bytes   # the probe number
    author: bytes
    incarnation: int
    receiver: bytes
    statuses: list  # short id, incarnation, ALIVE or SUSPECT


def split_page(members):
    """Returns the members whose rows fit into one short datagram, and the others."""
    count, size = 0, 0
    while count < len(members) and size < 500:
        size += len(members[count].row())
        count += 1
    return members[:count], members[count:]


def row_list(members):
    return varint(len(members)) + b"".join(m.row() for m in members)


# ---------------------------------------------------------------- records and messages

def remember(table, key, value):
    """Adds an entry to an OrderedDict and drops the oldest entry if there are too many."""
    table[key] = value
    if len(table) > MAX_KEPT:
        table.popitem(last=False)


def fragment_count(length):
    return (length + FRAGMENT - 1) // FRAGMENT


def apply_delta(old, delta):
    reader, new = Reader(delta), b""
    checksum = reader.take(8)
    for _ in range(reader.number(64)):
        instruction = reader.number(32)
        if instruction == COPY:
            source = Reader(old)
            source.take(reader.number(32))
            new += source.take(reader.number(32))
        elif instruction == ADD:
            new += reader.take(reader.number(32))
        if instruction > ADD or len(new) > MAX_CONTENT[RECORD]:
            raise ValueError("bad delta")
    if hashlib.sha256(new).digest()[:8] != checksum:
        raise ValueError("the delta does not fit")
    return new


class Transfers:
    """Publishes, receives and requests records and messages."""

    def __init__(self, node, tags, messages):
        self.node, self.to_publish = node, messages
        if tags:
            pairs = b"".join(text(key) + text(value) for key, value in sorted(tags.items()))
            node.me.published.record, node.me.published.version = varint(len(tags)) + pairs + NOTHING_ELSE, 1
            node.me.flags |= HAS_RECORD
        self.kept = OrderedDict()        # id -> message content
        self.incomplete = OrderedDict()  # id -> {index: fragment bytes}
        self.unconfirmed = {}            # own message number -> names of peers that acked it
        self.confirm_ticks = 0
        self.joined = None               # when the first peer came up

    def tick(self):
        others = self.node.all_up()[1:]
        if not others:
            return
        if self.joined is None:
            self.joined = time.monotonic()
            self.publish()
        self.repeat(others)
        for publisher in self.node.members.values():
            self.request_missing(publisher, others)

    # ------------------------------------------------------------ sending

    def send(self, member, variant, fields):
        """Sends a Transfer datagram with one item, which always fits in 750 bytes."""
        self.node.send_to(member, TRANSFER, varint(1) + varint(variant) + fields)

    def send_fragment(self, member, variant, content_id, content, index):
        data = content[index * FRAGMENT:][:FRAGMENT]
        self.send(member, variant,
                  content_id.encode() + varint(len(content)) + varint(index) + varint(len(data)) + data)

    def broadcast(self, members, content_id, content):
        for member in members:
            for index in range(fragment_count(len(content))):
                self.send_fragment(member, NEW, content_id, content, index)

    def publish(self):
        me, own = self.node.me, self.node.me.published
        for topic, data in self.to_publish:
            own.last += 1
            remember(self.kept, me.id(MESSAGE, own.last), text(topic) + data.encode())
            self.unconfirmed[own.last] = set()

    def repeat(self, others):
        """Retransmits unconfirmed messages and sends a checkpoint once none remain."""
        me, own = self.node.me, self.node.me.published
        self.confirm_ticks += 1
        for number, names in list(self.unconfirmed.items()):
            content_id = me.id(MESSAGE, number)
            if len(names) >= min(2, len(others)) or self.confirm_ticks > CONFIRM_TICKS or content_id not in self.kept:
                del self.unconfirmed[number]
            else:
                self.broadcast([m for m in others if m.name not in names], content_id, self.kept[content_id])
        # Wait for all confirmations, or the checkpoint could make a new member skip a message that
        # is still in flight.
        if not self.unconfirmed and own.checkpoint < own.last:
            own.checkpoint = own.last
            for member in others:
                self.send(member, CHECKPOINT, text(me.name) + u64(me.session) + varint(own.last))

    # ------------------------------------------------------------ receiving

    def receive(self, peer, items):
        for variant, fields in items:
            if variant in (NEW, REQUESTED):
                self.on_fragment(peer, *fields)
            elif variant == OFFER:
                self.on_offer(peer, fields)
            elif variant == REQUEST:
                self.on_request(peer, *fields)
            elif variant == MESSAGE_ACK:
                self.unconfirmed.get(fields, set()).add(peer.name)
            else:
                name, session, number = fields
                self.on_checkpoint(peer, Id(hash_of(name), session, MESSAGE, number))

    def learn(self, peer, content_id):
        """Notes that a record version or message exists.

        Returns its publisher, or None if the publisher is not a known peer.
        """
        publisher = self.node.by_id(content_id)
        if not publisher:
            return None
        published = publisher.published
        if publisher is self.node.me:
            if content_id.number > (published.last if content_id.kind == MESSAGE else published.version):
                self.node.change_session()  # protocol.md, Records and messages, rule 6
            return None
        if content_id.kind != MESSAGE and content_id.number > published.offered:
            published.offered, published.holder = content_id.number, peer.name
        if content_id.kind == MESSAGE and content_id.number > published.last:
            published.last, published.holder = content_id.number, peer.name
        return publisher

    def on_checkpoint(self, peer, content_id):
        publisher = self.learn(peer, content_id)
        if not publisher:
            return
        published = publisher.published
        is_newcomer = self.joined is None or time.monotonic() - self.joined < NEWCOMER
        # A new member skips earlier messages, unless it has already delivered one from this sender
        # (protocol.md, Records and messages, rule 5).
        if is_newcomer and published.next == 1 and content_id.number > 0:
            self.skip_to(publisher, content_id.number + 1)
        published.checkpoint = max(published.checkpoint, content_id.number)

    def on_request(self, peer, content_id, arrived, limit):
        publisher = self.node.by_id(content_id)
        content = self.kept.get(content_id, b"")
        if publisher and content_id.kind != MESSAGE and content_id.number <= publisher.published.version:
            latest = publisher.id(RECORD, publisher.published.version)
            arrived = arrived if content_id == latest else 0
            content_id, content = latest, publisher.published.record
        missing = [index for index in range(fragment_count(len(content))) if not arrived >> index & 1]
        for index in missing[:limit]:
            self.send_fragment(peer, REQUESTED, content_id, content, index)

    def on_offer(self, peer, content_id):
        publisher = self.learn(peer, content_id)
        if not publisher or content_id.kind != MESSAGE and content_id.number <= publisher.published.version:
            return
        if content_id not in self.kept:
            self.request(peer, content_id)
        elif peer.name == publisher.name:
            self.send(peer, MESSAGE_ACK, varint(content_id.number))

    def on_fragment(self, peer, content_id, length, index, data):
        publisher = self.learn(peer, content_id)
        if not publisher or content_id.kind != MESSAGE and content_id.number <= publisher.published.version:
            return
        if content_id not in self.kept:
            fragments, count = self.incomplete.pop(content_id, {}), fragment_count(length)
            if index not in fragments:
                fragments[index], publisher.published.ticks = data, 0
            if len(fragments) == count:
                self.on_content(publisher, content_id, b"".join(fragments[n] for n in range(count)))
            else:
                remember(self.incomplete, content_id, fragments)
        if content_id in self.kept and peer.name == publisher.name:
            self.send(peer, MESSAGE_ACK, varint(content_id.number))

    def on_content(self, publisher, content_id, content):
        if content_id.kind == DELTA:
            # Apply the delta only if we hold the preceding version. If we are further behind,
            # `request_missing` fetches the whole record instead.
            if content_id.number == publisher.published.version + 1:
                record = apply_delta(publisher.published.record, content)
                print("delta", publisher.name, content_id.number, flush=True)
                self.on_content(publisher, publisher.id(RECORD, content_id.number), record)
        elif content_id.kind == RECORD:
            reader = Reader(content)
            print("record", publisher.name, reader.tags(), reader.many(reader.service), flush=True)
            publisher.published.record, publisher.published.version = content, content_id.number
        elif 1 <= content[0] <= min(128, len(content) - 1):
            remember(self.kept, content_id, content)
            self.deliver(publisher)

    def deliver(self, publisher):
        """Prints pending messages in order, stopping at the first gap."""
        while content := self.kept.get(publisher.id(MESSAGE, publisher.published.next)):
            publisher.published.next += 1
            topic, data = content[1:1 + content[0]], content[1 + content[0]:]
            print("message", publisher.name, repr(topic.decode(errors="replace")), repr(data.decode(errors="replace")),
                  flush=True)

    def skip_to(self, publisher, number):
        print("missed", flush=True)
        publisher.published.next = number
        self.deliver(publisher)

    # ------------------------------------------------------------ requesting

    def request(self, member, content_id):
        arrived = sum(1 << index for index in self.incomplete.get(content_id, ()))
        bitmap = arrived.to_bytes((arrived.bit_length() + 7) // 8, "little")
        self.send(member, REQUEST, content_id.encode() + varint(len(bitmap)) + bitmap + bytes([MAX_ANSWER]))

    def request_missing(self, publisher, others):
        """Requests a publisher's missing record and messages.

        Successive attempts ask the peer that announced the content, the publisher, and a random
        peer.
        """
        published = publisher.published
        numbers = range(published.next, published.last + 1)[:MAX_REQUESTS]
        missing = [publisher.id(MESSAGE, n) for n in numbers if publisher.id(MESSAGE, n) not in self.kept]
        if publisher.up and published.offered > published.version:
            missing.append(publisher.id(RECORD, published.offered))
        if not missing:
            return
        if published.ticks == REQUEST_TICKS:
            return self.give_up(publisher)
        name = (published.holder, publisher.name, None)[published.ticks % 3]
        member = next((m for m in others if m.name == name), None) or random.choice(others)
        published.ticks += 1
        for content_id in missing:
            self.request(member, content_id)

    def give_up(self, publisher):
        """Stops requesting missing content and skips to the next available message.

        Anti-entropy will repair a missing record later.
        """
        published = publisher.published
        published.offered, published.ticks = published.version, 0
        if published.next <= published.last:
            later = [i.number for i in self.kept if i == publisher.id(MESSAGE, i.number) and i.number > published.next]
            self.skip_to(publisher, min(later, default=published.last + 1))


# ---------------------------------------------------------------- the node

class Node:
    def __init__(self, name, cookie, cluster, bind, seed, debug, tags, messages):
        self.keys = Keys(cookie, cluster)
        self.seed, self.debug = seed, debug
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind(bind)
        self.socket.setblocking(False)
        self.me = Member(name, (self.socket.getsockname(), None), 0)
        self.start_session()
        self.sent = 0                # the last sequence number
        self.members = {}            # by name, excluding this node
        self.windows = {}            # name -> (session, highest sequence number, seen bitmap)
        self.hello_tags = OrderedDict()  # tags of answered Hellos, to detect replays
        self.secret = secrets.token_bytes(32)  # the HMAC key for handshake challenges
        self.dials = {}              # nonce -> (address, start time, last kind sent)
        self.changed = self.compared = self.next_tick = time.monotonic()
        self.probed, self.token, self.probe_end = None, bytes(4), 0.0
        self.told_down = 0.0         # when we last notified a member that it is down
        self.stopping = self.leaving = False
        self.acknowledged = set()    # the peers that have acknowledged our leave
        self.transfers = Transfers(self, tags, messages)

    def log(self, *words):
        if self.debug:
            print(f"{time.monotonic():.3f}", *words, file=sys.stderr, flush=True)

    def start_session(self, above=0):
        now = int(time.time() * 1000) << 22 | secrets.randbits(22)
        self.me.session = max(now, above + 1)
        self.me.incarnation = 0

    def change_session(self):
        self.start_session(self.me.session)
        self.dial(self.seed)

    # ------------------------------------------------------------ sending

    def send(self, kind, body, session, address):
        if not address or not ipaddress.ip_address(address[0]).is_loopback or ":" in address[0]:
            return
        self.sent += 1
        sender = (text(self.me.name) + endpoints(self.me.endpoints) + varint(self.me.incarnation)
                  + varint(self.me.flags) + varint(self.me.max_freeze))
        data = (ENVELOPE.pack(2, kind, self.keys.id, self.me.session, session, self.sent)
                + (b"" if kind == REDIAL_ACK else section(S_SENDER, sender)) + section(S_BODY, body))
        if kind in (HELLO, PROOF):
            data += section(S_PADDING, bytes(max(0, PADDED - TAG - 3 - len(data))))
        try:
            self.socket.sendto(self.keys.seal(data), address)
        except OSError as error:
            self.log("send:", error)

    def send_to(self, member, kind, body, relay=None):
        """Sends a datagram to a member, either directly or through `relay`.

        This uses the advertised address, because a probe's source address may belong to a send-only
        socket.
        """
        if relay:
            length = varint(len(body)) if kind == SWIM else b""
            body = bytes([TO]) + member.short_id + bytes([RELAYED.index(kind)]) + length + body
            member, kind = relay, RELAY
        self.send(kind, body, member.session, member.endpoints[0])

    def swim(self, to, message, relay=None):
        """Sends a foca packet without statuses. The header carries this node's incarnation."""
        packet = message + self.me.short_id + varint(self.me.incarnation) + to.short_id + bytes(2)
        self.send_to(to, SWIM, packet, relay)

    def probe(self, member):
        """Probes a member. If its status is not alive, the probe asks it to refute that status."""
        known = self.members.get(member.name, member)
        to_exceed = {ALIVE: None, LEFT: varint(0xFFFF)}.get(known.status, varint(known.incarnation))
        self.send_to(known, PROBE, self.token + option(to_exceed))

    def dial(self, address):
        """Starts a handshake, at most once per second per address."""
        now = time.monotonic()
        self.dials = {n: d for n, d in self.dials.items() if now - d[1] < 5}
        if not address or any(d[0] == address and now - d[1] < 1 for d in self.dials.values()):
            return
        nonce = secrets.randbits(64)
        self.dials[nonce] = address, now, HELLO
        self.send(HELLO, VERSIONS + varint(nonce) + address_enum(address) + option(None)
                  + varint(int(time.time() * 1000)), 0, address)

    # ------------------------------------------------------------ member table

    def all_up(self):
        return [self.me] + [m for m in self.members.values() if m.up]

    def by_id(self, content_id):
        """Returns the publisher of a record or message, which may be this member."""
        members = [self.me, *self.members.values()]
        return next((m for m in members if (m.hash, m.session) == content_id[:2]), None)

    def by_short_id(self, short_id):
        return next((m for m in self.members.values() if m.short_id == short_id), None)

    def store(self, new):
        """Stores a member in the table and prints the resulting events."""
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
        same_session = old is not None and old.session == new.session
        new.published = old.published if same_session else Published()
        new.published.last = max(new.published.last, new.last)
        if old and (restarted or was_up != new.up and new.status != LEFT):
            print("missed", flush=True)
        if not same_session or was_up != new.up:
            self.changed = new.since
        self.members[new.name] = new

    def apply(self, new, sender):
        """Applies an update, if it takes precedence over the current entry."""
        if new.name == self.me.name:
            return self.apply_to_me(new)
        old = self.members.get(new.name)
        if old and (new.session < old.session or new.session == old.session and new.rank <= old.rank):
            return
        if old and old.up and new.status not in (ALIVE, LEFT):
            reporter = self.members.get(sender.name)
            if reporter and reporter.status == SUSPECT:
                return  # distrust a suspect reporter, which may itself be isolated
            if new.status == DOWN:
                # Accept a down report only if we already suspect the member. Otherwise, suspect it
                # first.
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
        if incarnation >= LAST_INCARNATION:  # incarnations are exhausted
            self.change_session()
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
                self.dial(known.endpoints[0])  # the HelloAck will reset the window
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
        """Authenticates a datagram, rejects replays, and dispatches it."""
        if not ENVELOPE.size + TAG <= len(data) <= MAX_DATAGRAM:
            return self.log("rejected: length")
        version, kind, _key_id, session, receiver, number = ENVELOPE.unpack_from(data)
        tag = data[-TAG:]
        sections = self.keys.open(data)
        if sections is None:
            return self.log("rejected: key or tag")
        if receiver != (0 if kind in (HELLO, REDIAL) else self.me.session) or session == self.me.session:
            return self.log("rejected: not for us", kind)
        if kind > REFUSED and version != 2:
            return self.log("rejected: version")
        sender, body, digest = read_sections(kind, sections)
        if kind == REDIAL:
            return self.send(REDIAL_ACK, varint(body[0]), session, source)
        name, where, incarnation, flags, max_freeze = sender
        peer = Member(name, where if any(where) else (source, None), session, incarnation, flags, max_freeze)

        if kind == HELLO:
            # A Hello is not bound to the receiver's session, so detect replays by its tag.
            new = tag not in self.hello_tags
            self.hello_tags[tag] = None
            if len(self.hello_tags) > MAX_HELLOS:
                self.hello_tags.popitem(last=False)
        elif kind == HELLO_ACK:
            # The nonce proves that a HelloAck is fresh, so it may reset the replay window.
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
            self.on_welcome(peer, source, body[0])
        elif kind == REFUSED:
            nonce = body[0]
            if nonce in self.dials:  # keep the entry, which rate-limits the next attempt
                self.dials[nonce] = *self.dials[nonce][:2], REFUSED
                print(f"refused by {peer.name}: code {body[1]}", file=sys.stderr, flush=True)
        elif kind in RELAYED:
            self.admit(peer)
            self.on_detector(kind, body, peer.short_id, None)
        elif kind == RELAY:
            self.admit(peer)
            self.on_relay(peer, *body)
        elif kind == UPDATES:
            self.on_updates(peer, body)
        elif kind == ECHO:
            token, _to, (status, incarnation) = body
            if status == ACCUSED:
                self.refute(incarnation)
            elif status == HAS_LEFT:
                self.change_session()
            self.send(ECHO_REPLY, varint(token), peer.session, source)
        elif kind == LEAVING:
            self.apply(replace(peer, status=LEFT, last=body[0], last_record=body[1]), peer)
            self.send(LEAVING_ACK, varint(0), peer.session, source)
        elif kind == LEAVING_ACK:
            self.acknowledged.add(peer.name)
        elif kind == INTRODUCE:
            self.dial(body[1][0])
        elif kind == TRANSFER and self.admit(peer):
            self.transfers.receive(peer, body)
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
            return self.send(REFUSED, b"\0" + varint(nonce) + b"\3" + VERSIONS
                             + option(address_enum(self.me.endpoints[0])), peer.session, source)
        self.send(WELCOME, varint(nonce) + READY + option(None), peer.session, source)
        self.admit(peer)

    def on_welcome(self, peer, source, nonce):
        if self.dials.pop(nonce, (0, 0, 0))[2] == PROOF and self.admit(peer):
            self.send_buckets(peer, source)

    def admit(self, peer):
        """Tries to mark the sender as alive.

        If the sender is still listed as down, tells it so with a probe and returns False.
        """
        self.apply(peer, peer)
        known = self.members.get(peer.name)
        if known and known.session == peer.session and not known.up:
            # Limit the rate of these probes. Otherwise, two members that consider each other down
            # would probe each other in a tight loop.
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
        """Handles a foca packet, Probe or ProbeAck, and replies through `relay` if given."""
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
        # Only update members that are up: a foca packet cannot add or revive a member.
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
        if late:  # this process was paused, so don't blame peers for the silence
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
        # Probe one member per period, retrying every tick, and suspect it if it never acks.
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
        self.transfers.tick()

    # ------------------------------------------------------------ anti-entropy

    def send_buckets(self, peer, source):
        self.compared = time.monotonic()
        salt = random.getrandbits(16)
        self.send(SYNC, bytes([BUCKETS, 0]) + varint(salt) + short_digests(self.all_up(), 0, salt)
                  + varint(MAX_DATAGRAM), peer.session, source)

    def on_sync(self, peer, source, body):
        variant, content = body
        if variant == DIGEST:
            if content != digest(self.all_up()) and time.monotonic() - max(self.changed, self.compared) > 1:
                self.send_buckets(peer, source)
        elif variant == BUCKETS:
            fineness, salt, theirs = content
            ours, length = short_digests(self.all_up(), fineness, salt), 8 >> fineness
            buckets = [0] * (1 << fineness)
            for n in range(64 << fineness):
                if ours[n * length:][:length] != theirs[n * length:][:length]:
                    buckets[n // 64] |= 1 << n % 64
            self.send_pages(peer, source, buckets, b"")
        elif variant in (PAGE, QUERY_PAGE):
            buckets, above, up_to, more, rows = content
            self.apply_rows(peer, rows)
            theirs = {row[0].name: row for row in rows}
            self.send_rows(peer, source, [m for m in self.rows(buckets, above, up_to)
                                          if m.name not in theirs or m.is_newer_than(*theirs[m.name])])
            if more:
                self.send(SYNC, bytes([NEXT]) + words(buckets) + up_to + varint(MAX_DATAGRAM), peer.session, source)
        elif variant == NEXT:
            buckets, above, _ = content
            self.send_pages(peer, source, buckets, above)
        elif variant == ROWS:
            self.apply_rows(peer, content)
        else:
            n, buckets = bucket(content[0], 3), [0] * 8
            buckets[n // 64] = 1 << n % 64
            self.send_pages(peer, source, buckets, b"", QUERY_PAGE)

    def apply_rows(self, peer, rows):
        for update, version, checkpoint in rows:
            if update.name == self.me.name:
                continue
            self.apply(update, peer)
            if update.up:
                self.transfers.learn(peer, update.id(RECORD, version))
                self.transfers.on_checkpoint(peer, update.id(MESSAGE, checkpoint))

    def rows(self, buckets, above, up_to):
        """Returns the members in this range that are up or have left, sorted by name hash."""
        told = [m for m in [self.me, *self.members.values()] if m.up or m.status == LEFT]
        fineness = len(buckets).bit_length() - 1

        def is_asked_for(m):
            n = bucket(m.hash, fineness)
            return buckets[n // 64] >> n % 64 & 1 and above < m.hash <= up_to
        return sorted(filter(is_asked_for, told), key=lambda m: m.hash)

    def send_pages(self, peer, source, buckets, above, variant=PAGE):
        """Sends at most 16 pages. If rows remain, the last page tells the peer to send Next."""
        rows = self.rows(buckets, above, END)
        for n in range(16):
            page, rows = split_page(rows)
            end = page[-1].hash if rows else END
            more = bool(rows) and n == 15
            payload = words(buckets) + option(above or None) + end + bytes([more]) + row_list(page)
            self.send(SYNC, bytes([variant]) + payload, peer.session, source)
            if not rows:
                break
            above = end

    def send_rows(self, peer, source, rows):
        """Sends rows that cover no range, in at most 16 datagrams."""
        for _ in range(16):
            if not rows:
                break
            part, rows = split_page(rows)
            self.send(SYNC, bytes([ROWS]) + row_list(part), peer.session, source)

    # ------------------------------------------------------------ running

    def read(self, timeout):
        """Waits up to `timeout` for datagrams and handles any that are queued."""
        select.select([self.socket], [], [], timeout)
        for _ in range(256):
            try:
                data, source = self.socket.recvfrom(MAX_DATAGRAM + 1)
            except OSError:
                return
            try:
                self.receive(data, source)
            except Exception as error:  # a malformed datagram must not crash the process
                self.log("rejected:", repr(error), data.hex())

    def stop(self, *_):
        self.stopping = True

    def run(self):
        while not self.stopping:
            self.tick()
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
                        last = varint(self.me.published.last) + varint(self.me.published.version)
                        self.send_to(member, LEAVING, last + option(None))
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
    parser.add_argument("--tag", nargs=2, action="append", default=[], metavar=("KEY", "VALUE"),
                        help="publish a tag (repeatable)")
    parser.add_argument("--publish", nargs=2, action="append", default=[], metavar=("TOPIC", "TEXT"),
                        help="publish a message as soon as another member is up (repeatable)")
    parser.add_argument("--debug", action="store_true", help="tell on stderr what is received and rejected")
    options = parser.parse_args()
    if not NAME.fullmatch(options.name) or len(options.name) > 255:
        parser.error("the name must be NAME@HOST")
    node = Node(options.name, options.cookie, options.cluster, options.bind, options.connect, options.debug,
                dict(options.tag), options.publish)
    signal.signal(signal.SIGTERM, node.stop)
    signal.signal(signal.SIGINT, node.stop)
    node.run()


if __name__ == "__main__":
    main()
