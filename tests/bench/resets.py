"""Resets the TCP connections on loopback that were opened since it started, over and over.

After SIGUSR1 it sends 1,000 forged segments a second, for so many seconds, and then prints how many. Needs root, and a
network namespace without connections of others.
"""

import signal
import socket
import struct
import sys
import time

PER_SECOND = 1_000
FIN, SYN, RST = 1, 2, 4


def checksum(data):
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF


def reset(source, target, ports, number):
    """Returns the IP packet of a reset that its receiver accepts, because it has the number that comes next."""
    segment = ports + struct.pack("!IIBBHHH", number, 0, 5 << 4, RST, 0, 0, 0)
    pseudo = source + target + struct.pack("!BBH", 0, socket.IPPROTO_TCP, len(segment))
    segment = segment[:16] + struct.pack("!H", checksum(pseudo + segment)) + segment[18:]
    # The kernel fills in the length and the checksum of the IP header.
    return struct.pack("!BBHHHBBH4s4s", 0x45, 0, 0, 0, 0, 64, socket.IPPROTO_TCP, 0, source, target) + segment


def main():
    seconds = int(sys.argv[1])
    sniffer = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(0x0800))
    sniffer.bind(("lo", 0))
    sniffer.setblocking(False)
    forger = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
    next_numbers = {}
    sent = 0
    begun = []
    signal.signal(signal.SIGUSR1, lambda *_: begun.append(time.monotonic()))
    while (passed := time.monotonic() - begun[0] if begun else 0) < seconds:
        try:
            while packet := sniffer.recv(2048):
                header = (packet[0] & 15) * 4
                if packet[9] != socket.IPPROTO_TCP or packet[header + 13] & RST:
                    continue
                flags, length = packet[header + 13], len(packet) - header - (packet[header + 12] >> 4) * 4
                number = int.from_bytes(packet[header + 4 : header + 8], "big")
                follows = number + length + (flags & SYN > 0) + (flags & FIN > 0)
                key = packet[12:16], packet[16:20], packet[header : header + 4]
                # The newest ones are last.
                next_numbers.pop(key, None)
                next_numbers[key] = follows & 0xFFFFFFFF
        except BlockingIOError:
            pass
        newest = list(next_numbers.items())[-PER_SECOND:]
        while newest and sent < passed * PER_SECOND:
            key, number = newest[sent % len(newest)]
            forger.sendto(reset(*key, number), (socket.inet_ntoa(key[1]), 0))
            sent += 1
        time.sleep(0.002)
    print(sent)


main()
