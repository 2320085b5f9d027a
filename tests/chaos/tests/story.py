"""A small history in which all promises hold, and ways to edit it."""

import dataclasses
from typing import Any

from history.entries import (
    CACHE,
    EVENTS,
    Checkpoint,
    Connection,
    Entry,
    Exited,
    Fault,
    Led,
    Link,
    LinksChanged,
    LinksChanging,
    MemberEvent,
    Missed,
    Process,
    Published,
    Publishing,
    Reader,
    Received,
    RecordRead,
    Rotated,
    RoundBegan,
    RunBegan,
    Snapshot,
    Started,
    Stopped,
    Usage,
)
from history.index import History
from history.state import AgentState, ClusterState, Keys, Member, Record

NODES = [1, 2, 3]
RECORD = Record(tags={"a": "1"}, web=None)
MEMBERS = [Member(node, "alive", f"10.0.{node}.2:4747", RECORD) for node in NODES]
NEW_KEYS = Keys(sealing="new", accepted=["new"], cookie_file=2)
OLD_KEYS = Keys(sealing="old", accepted=["old"], cookie_file=1)


class Story:
    """One round of three nodes, from second 1 to second 30.

    | second | what happens                                                    |
    |--------|-----------------------------------------------------------------|
    | 2 to 6 | n1 publishes the ordinary messages m1, m2 and m3                |
    | 8, 10  | n1 publishes the latest messages m4 and m5                      |
    | 11     | n3 is killed or leaves                                          |
    | 13     | n3 runs again                                                   |
    | 14     | a key rotation succeeds                                         |
    | 16     | n2 is isolated, and fails to publish m6                         |
    """

    def __init__(self, fault: Fault) -> None:
        self.entries: list[Entry] = [RunBegan(0, seed=0, nodes=len(NODES)), RoundBegan(1, [fault])]
        for node in NODES:
            self.add(Started(0, Process(node, 1)))
            self._snapshot(0.5, Process(node, 1))
        for number, topic in enumerate([CACHE, CACHE, CACHE, "set-a", "set-a"], start=1):
            self._deliver_everywhere(number, topic)
        self._restart_n3("down" if fault is Fault.KILL else "left")
        self.add(Rotated(14, began=13.5, process=Process(1, 1), status=0, output=""))
        self._publish_in_isolation()
        self.add(Led(1, node=1, until=5), Led(6, node=2, until=9))

        agents = []
        for node in NODES:
            agents.append(AgentState(node, MEMBERS, ["10.0.1.2"], {"set-a": "m5"}, NEW_KEYS))
        state = ClusterState(agents, MEMBERS, ["10.0.1.2"])
        self.add(Checkpoint(30, state, seconds_to_agree=0.5, load_average=0))
        self.add(Usage(30, node=1, resident_kib=9000, descriptors=30, log_bytes=100))

    def history(self) -> History:
        return History(self.entries)

    def add(self, *entries: Entry) -> None:
        self.entries += entries

    def find(self, kind: type, /, **fields: Any) -> list[Any]:
        """Returns the entries with these field values. Fields of their reader count too."""
        found = []
        for entry in self.entries:
            values = vars(entry) | vars(getattr(entry, "reader", entry))
            if isinstance(entry, kind) and fields.items() <= values.items():
                found.append(entry)
        assert found, f"the story has no {kind.__name__} with {fields}"
        return found

    def remove(self, entries: list[Entry]) -> None:
        for entry in entries:
            self.entries.remove(entry)

    def change(self, entries: list[Entry], **fields: Any) -> None:
        self.remove(entries)
        self.add(*(dataclasses.replace(entry, **fields) for entry in entries))

    def change_agents(self, nodes: list[int], **fields: Any) -> None:
        """Changes what these agents report at the checkpoint."""
        (checkpoint,) = self.find(Checkpoint)
        agents = checkpoint.state.agents
        for node in nodes:
            agents[node - 1] = dataclasses.replace(agents[node - 1], **fields)

    def _snapshot(self, time: float, process: Process) -> None:
        for connection in Connection:
            reader = Reader(process.node, EVENTS, connection)
            self.add(Snapshot(time, reader, process.run, f"s{process.run}-0", NODES, len(NODES)))

    def _deliver_everywhere(self, number: int, topic: str) -> None:
        time = 2 * number
        name = f"m{number}"
        self.add(Publishing(time, Process(1, 1), topic, name, checksum=number))
        self.add(Published(time + 0.1, name, confirmed=True))
        for node in NODES:
            for connection in Connection:
                reader = Reader(node, topic, connection)
                self.add(Received(time + 0.2, reader, 1, f"s1-{number}", 1, name, number))

    def _restart_n3(self, event: str) -> None:
        self.add(Stopped(11, Process(3, 1), "SIGTERM"))
        self.add(Exited(11, Process(3, 1), status=0, was_stopped=True))
        self.add(Started(13, Process(3, 2)))
        self.add(RecordRead(13.2, Process(3, 2), RECORD, allowed=[RECORD]))
        self._snapshot(13.1, Process(3, 2))
        for connection in Connection:
            self.add(Missed(13.1, Reader(3, CACHE, connection), 2, "s2-0", sender=None))
            for node in (1, 2):
                reader = Reader(node, EVENTS, connection)
                self.add(MemberEvent(11.1, reader, 1, "s1-1", event, peer=3, members_up=2))
                self.add(MemberEvent(12, reader, 1, "s1-2", "updated", peer=node, members_up=2))
                self.add(MemberEvent(13, reader, 1, "s1-3", "up", peer=3, members_up=3))

    def _publish_in_isolation(self) -> None:
        self.add(LinksChanging(15), LinksChanged(15.1, [Link(2, 1), Link(2, 3)], loss_percent=0))
        self.add(Publishing(16, Process(2, 1), CACHE, "m6", checksum=6))
        self.add(Published(21, "m6", confirmed=False))
        self.add(LinksChanging(22), LinksChanged(22.1, [], loss_percent=0))
