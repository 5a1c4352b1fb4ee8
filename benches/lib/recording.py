"""Records the traffic between applications and a server, and reduces it to a profile for `ostler bench throughput --profile`."""

from __future__ import annotations

import contextlib
import itertools
import json
import math
import socket
import statistics
import struct
import threading
from collections import Counter, defaultdict
from dataclasses import dataclass
from typing import Any

from jute import OPCODES

# A connection's number, whether the client sent the bytes, and the bytes.
Chunk = tuple[int, bool, bytes]
Op = dict[str, Any]

NAMES = {code: name for name, code in OPCODES.items()}
CREATES = ("create", "create2", "createContainer")
READS = ("get", "exists", "children")
EVENT_XID = -1
# Forms of requests with a smaller share are omitted.
RARE_SHARE = 1 / 2000
# Sessions with a smaller share of the requests do not count for `sessions`.
BUSY_SHARE = 0.02
# With longer bursts, the share of writes would vary too much between runs of a few seconds.
MAX_BURST = 32


class Relay:
    """Forwards loopback connections to a server, and keeps all bytes in the order of their arrival."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.chunks: list[Chunk] = []
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        for number in itertools.count():
            client, _ = self.listener.accept()
            server = socket.create_connection(("127.0.0.1", self.port))
            for is_request, source, sink in ((True, client, server), (False, server, client)):
                sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=self._forward, args=(number, is_request, source, sink), daemon=True).start()

    def _forward(self, number: int, is_request: bool, source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                self.chunks.append((number, is_request, data))
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


class Fields:
    """Reads the fields of a frame."""

    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0

    def take(self, form: str) -> tuple[int, ...]:
        """Fields of fixed size, in the notation of `struct`."""
        values = struct.unpack_from(f">{form}", self.data, self.at)
        self.at += struct.calcsize(f">{form}")
        return values

    def number(self) -> int:
        """A 32-bit integer."""
        return self.take("i")[0]

    def length(self) -> int:
        """Skips a string or buffer and returns its length."""
        length = max(self.number(), 0)
        self.at += length
        return length


@dataclass
class Exchange:
    """A request and its reply."""

    connection: int
    # Requests of the connection that were in flight when it arrived, including itself.
    in_flight: int
    request: bytes
    reply: bytes = b""


def exchanges(chunks: list[Chunk], first: int) -> tuple[list[Exchange], int]:
    """The answered requests from chunk `first` on, without handshakes and heartbeats, and the number of watch events."""
    partial: dict[tuple[int, bool], bytearray] = defaultdict(bytearray)
    past_handshake = set()
    waiting: dict[int, dict[int, Exchange]] = defaultdict(dict)
    found, events = [], 0
    for index, (connection, is_request, data) in enumerate(chunks):
        stream = partial[connection, is_request]
        stream += data
        while len(stream) >= 4 and len(stream) >= (end := 4 + int.from_bytes(stream[:4], "big")):
            frame = bytes(stream[4:end])
            del stream[:end]
            xid = Fields(frame).number()
            if (connection, is_request) not in past_handshake:
                past_handshake.add((connection, is_request))
            elif xid < 0:
                events += xid == EVENT_XID and index >= first
            elif is_request:
                waiting[connection][xid] = Exchange(connection, len(waiting[connection]) + 1, frame)
                if index >= first:
                    found.append(waiting[connection][xid])
            else:
                waiting[connection].pop(xid).reply = frame
    return [exchange for exchange in found if exchange.reply], events


def rounded(count: float) -> int:
    """The nearest power of two, or zero."""
    return int(2 ** round(math.log2(count))) if count >= 1 else 0


def write(name: str, request: Fields) -> Op | None:
    """A write, alone or in a multi."""
    if name not in (*CREATES, "setData", "delete", "check"):
        return None
    request.length()
    if name in CREATES:
        size = request.length()
        for _ in range(request.number()):
            request.number(), request.length(), request.length()
        flags = request.number()
        return {"op": "create", "bytes": rounded(size), "sequential": flags in (2, 3), "ephemeral": flags in (1, 3)}
    op = {"op": "set", "bytes": rounded(request.length())} if name == "setData" else {"op": name}
    request.number()
    return op


def multi(request: Fields, reply: Fields) -> Op | None:
    """A multi. Long runs of the same operation are rounded."""
    ops = []
    while not (header := request.take("i?i"))[1]:
        if (op := write(NAMES.get(header[0], ""), request)) is None:
            return None
        ops.append(op)
    for op in ops:
        # A failed multi has an error for every operation, 0 for those before the cause.
        if reply.at == len(reply.data) or reply.take("i?i")[0] != -1:
            break
        if reply.number():
            op["fails"] = True
            break
    runs = ((op, len(list(same))) for op, same in itertools.groupby(ops))
    ops = [brief(op) for op, count in runs for _ in range(count if count <= 4 else rounded(count))]
    return {"op": "multi", "ops": ops} if ops else None


def brief(op: Op) -> Op:
    """The same without the fields that have their default."""
    return {key: value for key, value in op.items() if value}


def form(exchange: Exchange) -> Op | str:
    """The request as an entry of a profile, or its name if profiles have no such request."""
    request, reply = Fields(exchange.request), Fields(exchange.reply)
    code = request.take("ii")[1]
    name, fails = NAMES.get(code, f"opcode {code}"), reply.take("iqi")[2] != 0
    if name == "multi":
        return multi(request, reply) or name
    if name not in ("getData", "exists", "getChildren", "getChildren2"):
        written = write(name, request)
        return brief({**written, "fails": fails}) if written else name
    request.length()
    op: Op = {"op": {"getData": "get", "exists": "exists"}.get(name, "children")}
    if name == "getData" and not fails:
        op["bytes"] = rounded(reply.length())
    elif op["op"] == "children" and not fails:
        names = [reply.length() for _ in range(reply.number())]
        op.update(count=rounded(len(names)), name_bytes=rounded(statistics.mean(names or [0])))
    return brief({**op, "watch": request.take("?")[0], "fails": fails})


def burst(reads: dict[int, list[bool]]) -> int:
    """The `burst` that makes sessions change between reading and writing as often as these did."""
    every = [is_read for session in reads.values() for is_read in session]
    share = statistics.mean(every)
    changes = sum(a != b for session in reads.values() for a, b in itertools.pairwise(session))
    return max(1, min(MAX_BURST, round(2 * share * (1 - share) * len(every) / max(changes, 1))))


def profile(name: str, source: str, chunks: list[Chunk], first: int) -> str:
    """The text of the profile of the requests from chunk `first` on."""
    found, events = exchanges(chunks, first)
    forms: Counter[str] = Counter()
    omitted: Counter[str] = Counter()
    reads: dict[int, list[bool]] = defaultdict(list)
    for exchange in found:
        op = form(exchange)
        if isinstance(op, str):
            omitted[op] += 1
        else:
            forms[json.dumps(op)] += 1
            reads[exchange.connection].append(op["op"] in READS)
    if not forms:
        raise ValueError(f"{name} sent no request that a profile can contain")
    kept = [(op, count) for op, count in forms.most_common() if count >= RARE_SHARE * len(found)]
    omitted["rare forms"] = sum(forms.values()) - sum(count for _, count in kept)
    in_flight = [exchange.in_flight for exchange in found]
    recorded = {
        "source": source,
        "requests": len(found),
        "omitted": brief(omitted),
        "events": events,
        "max_in_flight": max(in_flight),
        "mean_request_bytes": round(statistics.mean(len(exchange.request) for exchange in found)),
        "mean_reply_bytes": round(statistics.mean(len(exchange.reply) for exchange in found)),
    }
    head = {
        "name": name,
        "recorded": recorded,
        "sessions": max(1, sum(len(session) >= BUSY_SHARE * len(found) for session in reads.values())),
        "outstanding": round(statistics.mean(in_flight)),
        "burst": burst(reads),
    }
    requests = ",\n".join(f"  [{count}, {op}]" for op, count in kept)
    return f'{json.dumps(head, indent=1)[:-2]},\n "requests": [\n{requests}\n ]\n}}\n'
