"""The promises on the guarantees page, each with a checker that verifies a history.

A checker sees only the history. It shares no code with chisme, and does not import the lab.
"""

from chaos.promises import (
    convergence,
    detection,
    events,
    messages,
    missed,
    operations,
    services,
    survivor,
)
from chaos.promises.promise import Promise


def all_promises() -> list[Promise]:
    promises = []
    modules = (messages, missed, survivor, convergence, events, detection, services, operations)
    for module in modules:
        promises += [item for item in vars(module).values() if isinstance(item, Promise)]
    return promises
