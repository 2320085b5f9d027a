"""A small history in which all promises hold, and ways to edit it."""

import dataclasses
from typing import Any

from chaos.history.entries import (
    CACHE,
    EVENTS,
    Alone,
    Called,
    Checkpoint,
    Connection,
    Entry,
    Exited,
    Fault,
    InMaintenance,
    Job,
    Led,
    Link,
    LinksChanged,
    LinksChanging,
    MemberEvent,
    Missed,
    Offered,
    Outcome,
    OwnServices,
    PoweredOff,
    Process,
    Published,
    Publishing,
    Reader,
    Received,
    RecordRead,
    Recovering,
    Registered,
    Rotated,
    RoundBegan,
    RunBegan,
    Snapshot,
    Started,
    Stopped,
    TakenOut,
    Usage,
)
from chaos.history.index import History
from chaos.history.state import AgentState, ClusterState, Keys, Member, Record

NODES = [1, 2, 3]
RECORD = Record(tags={"a": "1"}, web=None)
STATUSES = {"conf": "running 1", "shop": "running"}
MEMBERS = [Member(node, "alive", f"10.0.{node}.2:4747", RECORD, STATUSES) for node in NODES]
BACKENDS = [f"10.0.{node}.2" for node in NODES]
NEW_KEYS = Keys(sealing="new", accepted=["new"], cookie_file=2)
OLD_KEYS = Keys(sealing="old", accepted=["old"], cookie_file=1)


class SampleRun:
    """One round of three nodes, from second 1 to second 40.

    | second   | what happens                                                  |
    |----------|---------------------------------------------------------------|
    | 2 to 6   | n1 publishes m1, m2 and m3                                    |
    | 3 to 16  | the service `shop` of n3 fails its check                      |
    | 8, 10    | n3 publishes m4 and m5                                        |
    | 11       | n3 is killed or leaves                                        |
    | 13       | n3 runs again                                                 |
    | 14       | a key rotation succeeds, and n3 publishes m6                  |
    | 15 to 31 | n2 cannot send, and fails to publish m7                       |
    | 20, 31   | only in a partition: n2 is cut off and reconnects             |

    With the fault `lose_all_but_one`, n1 is then alone from second 50 to 140.
    """

    def __init__(self, fault: Fault) -> None:
        self.entries: list[Entry] = [RunBegan(0, seed=0, nodes=len(NODES)), RoundBegan(1, [fault])]
        for node in NODES:
            self.add(Started(0, Process(node, 1)))
            self._snapshot(0.5, Process(node, 1))
        for number, node in enumerate([1, 1, 1, 3, 3], start=1):
            self._deliver_everywhere(2 * number, Process(node, 1), number)
        self._restart_n3("down" if fault in (Fault.KILL, Fault.POWER_OFF) else "left")
        self.add(Called(12, node=1, interface="DNS", target=3, error=""))
        self._fail_shop()
        self.add(Rotated(14, began=13.5, process=Process(1, 1), status=0, output=""))
        self._deliver_everywhere(14, Process(3, 2), number=6)
        self._publish_in_isolation()
        if fault is Fault.PARTITION:
            self._report_partition()
        self.add(Led(1, node=1, until=5), Led(6, node=2, until=9))
        self.add(InMaintenance(10, node=1, since=4), Led(5, node=3, until=10, job=Job.COMMAND))

        agents = []
        for node in NODES:
            agents.append(AgentState(node, MEMBERS, ["10.0.1.2"], "joined", NEW_KEYS, BACKENDS))
        state = ClusterState(agents, MEMBERS, ["10.0.1.2"], BACKENDS)
        self.add(Checkpoint(40, state, seconds_to_agree=0.5, load_average=0))
        self.add(Usage(40, node=1, resident_kib=9000, descriptors=30, log_bytes=100))
        if fault is Fault.LOSE_ALL_BUT_ONE:
            self._leave_n1_alone()

    def history(self) -> History:
        return History(self.entries)

    def add(self, *entries: Entry) -> None:
        self.entries += entries

    def find(self, kind: type, /, **fields: Any) -> list[Any]:
        """Returns the `kind` entries that match `fields`.

        Each key names a field of either the entry or the entry's reader.
        """
        found = []
        for entry in self.entries:
            values = vars(entry) | vars(getattr(entry, "reader", entry))
            if isinstance(entry, kind) and fields.items() <= values.items():
                found.append(entry)
        assert found, f"the sample has no {kind.__name__} with {fields}"
        return found

    def remove(self, entries: list[Entry]) -> None:
        for entry in entries:
            self.entries.remove(entry)

    def change(self, entries: list[Entry], **fields: Any) -> None:
        self.remove(entries)
        self.add(*(dataclasses.replace(entry, **fields) for entry in entries))

    def change_agents(self, nodes: list[int], **fields: Any) -> None:
        """Changes what the agents in `nodes` report at the checkpoint."""
        (checkpoint,) = self.find(Checkpoint)
        agents = checkpoint.state.agents
        for node in nodes:
            agents[node - 1] = dataclasses.replace(agents[node - 1], **fields)

    def add_missed(self, time: float, node: int, run: int = 1) -> None:
        for connection in Connection:
            self.add(Missed(time, Reader(node, CACHE, connection), run, _event_id(run, time)))

    def _snapshot(self, time: float, process: Process) -> None:
        for connection in Connection:
            reader = Reader(process.node, EVENTS, connection)
            self.add(Snapshot(time, reader, process.run, f"s{process.run}-0", NODES, len(NODES)))

    def _deliver_everywhere(self, time: float, sender: Process, number: int) -> None:
        name = f"m{number}"
        self.add(Publishing(time, sender, CACHE, name, checksum=number))
        self.add(Published(time + 0.1, name, Outcome.CONFIRMED, error=""))
        for node in NODES:
            run = sender.run if node == 3 else 1
            for connection in Connection:
                origin = (time + 0.2, Reader(node, CACHE, connection), run, _event_id(run, time))
                self.add(Received(*origin, sender.node, name, number))

    def _restart_n3(self, event: str) -> None:
        self.add(Stopped(11, Process(3, 1), "SIGTERM"))
        self.add(Exited(11, Process(3, 1), status=0, was_stopped=True))
        self.add(Started(13, Process(3, 2)))
        self.add(RecordRead(13.2, Process(3, 2), RECORD, allowed=[RECORD]))
        self._snapshot(13.1, Process(3, 2))
        self.add_missed(13.1, node=3, run=2)
        if event == "down":
            for node in (1, 2):
                self.add_missed(11.1, node)
                self.add_missed(13, node)
        for connection in Connection:
            for node in (1, 2):
                reader = Reader(node, EVENTS, connection)
                self.add(MemberEvent(11.1, reader, 1, "s1-1", event, peer=3, members_up=2))
                self.add(MemberEvent(12, reader, 1, "s1-2", "updated", peer=node, members_up=2))
                self.add(MemberEvent(13, reader, 1, "s1-3", "up", peer=3, members_up=3))

    def _fail_shop(self) -> None:
        self.add(Registered(2, node=3, service="shop"))
        self.add(TakenOut(3, node=3, service="shop", is_confirmed=False))
        self.add(OwnServices(13.2, 13.1, Process(3, 2), STATUSES | {"shop": "failing"}))
        self.add(Recovering(16, node=3, service="shop"))
        self.add(OwnServices(17.1, 17, Process(3, 2), STATUSES))

    def _publish_in_isolation(self) -> None:
        self.add(LinksChanging(15), LinksChanged(15.1, [Link(2, 1), Link(2, 3)], loss_percent=0))
        self.add(Publishing(21, Process(2, 1), CACHE, "m7", checksum=7))
        self.add(Published(21.1, "m7", Outcome.NOT_SENT, "the message was not sent"))
        self.add(LinksChanging(31), LinksChanged(31.1, [], loss_percent=0))

    def _leave_n1_alone(self) -> None:
        self.add(LinksChanging(49), LinksChanged(49.1, [Link(1, 2), Link(1, 3)], loss_percent=0))
        for process, members_up in [(Process(2, 1), 2), (Process(3, 2), 1)]:
            self.add(PoweredOff(50, process.node), Stopped(50, process, "SIGKILL"))
            self.add(MemberEvent(55, Reader(1, EVENTS), 1, "", "down", process.node, members_up))
        self.add_missed(55, node=1)
        self.add(Offered(56.1, 56, node=1, interface="DNS", only=None, offered=[1]))
        self.add(Offered(56.1, 56, node=1, interface="DNS", only=2, offered=[2]))
        results = [(113, "m8", Outcome.MAYBE_DELIVERED), (115, "m9", Outcome.CONFIRMED)]
        for time, name, outcome in results:
            self.add(Publishing(time, Process(1, 1), CACHE, name, checksum=0))
            self.add(Published(time + 0.1, name, outcome, error=""))
            self.add(Received(time + 0.1, Reader(1, CACHE), 1, "", 1, name, checksum=0))
        self.add(Alone(140, node=1, since=50))

    def _report_partition(self) -> None:
        for time, kind in [(20, "cut_off"), (31.2, "reconnected")]:
            for connection in Connection:
                reader = Reader(2, EVENTS, connection)
                self.add(MemberEvent(time, reader, 1, _event_id(1, time), kind, None, members_up=3))
            for node in NODES:
                self.add_missed(time, node, run=2 if node == 3 else 1)


def _event_id(run: int, time: float) -> str:
    return f"s{run}-{round(10 * time)}"
