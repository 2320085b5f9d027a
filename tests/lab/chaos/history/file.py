"""Writes and reads a history file: one JSON object per line, with its class name in `entry`."""

import dataclasses
import functools
import json
import types
import typing
from enum import Enum
from pathlib import Path
from typing import Any

from chaos.history import entries
from chaos.history.entries import Entry

FILE_NAME = "history.jsonl"


def encode(entry: Entry) -> str:
    fields = {"entry": type(entry).__name__, **dataclasses.asdict(entry)}
    return json.dumps(fields, default=lambda variant: variant.value) + "\n"


def decode(line: str) -> Entry:
    fields = json.loads(line)
    return _convert(getattr(entries, fields["entry"]), fields)


def read(path: Path) -> list[Entry]:
    with path.open() as file:
        # Skip the partial last line that an interrupted run may leave.
        return [decode(line) for line in file if line.endswith("\n")]


_field_types = functools.cache(typing.get_type_hints)


def _convert(target: Any, value: Any) -> Any:
    """Converts a JSON value to the type that a dataclass field declares."""
    if value is None:
        return None
    if typing.get_origin(target) is types.UnionType:
        # Every union has the form `T | None`, so convert to `T`.
        return _convert(typing.get_args(target)[0], value)
    if typing.get_origin(target) is list:
        return [_convert(typing.get_args(target)[0], item) for item in value]
    if dataclasses.is_dataclass(target) and isinstance(target, type):
        fields = _field_types(target).items()
        return target(**{name: _convert(kind, value[name]) for name, kind in fields})
    if isinstance(target, type) and issubclass(target, Enum):
        return target(value)
    return value
