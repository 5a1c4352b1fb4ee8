"""Random sequences of steps: the same seed gives the same sequence as long as nothing here changes.

A step is a list that JSON can hold: `[kind, session, ...]`.

    ["open", "A", timeout]                     a new session on a new connection
    ["reattach", "A"]                          its connection is dropped, the session taken up on another one
    ["call", "A", op, {fields}]                one request and its reply
    ["pipeline", "A", [[op, {fields}], ...]]   requests sent together, then their replies
    ["strange", {fields}]                      a handshake that most clients do not make, on a connection of its own

Paths are written as they are sent, but "~" at the beginning stands for the sequence's own root. Numbers of znodes'
zxids are relative to the sequence's beginning.
"""

import random

from jute import ADMIN, ALL, CREATE, DELETE, READ, WRITE

SESSIONS = "ABCD"
MAX_SESSIONS = 4

GOOD_PATHS = [
    "~", "~/a", "~/b", "~/a/x", "~/a/y", "~/a/x/deep", "~/b/x", "~/a/s-", "~/b/", "~/a/a-name-of-more-than-twenty-four-bytes",
    "~/gr\u00fc\u00df \u6f22", "~/a/s-0000000000", "~/a/s-0000000001", "~/a/s-0000000002", "~/b/0000000000", "~/b/0000000001",
]
QUOTA_PATHS = [
    "/zookeeper/quota/~", "/zookeeper/quota/~/zookeeper_limits", "/zookeeper/quota/~/zookeeper_stats",
    "/zookeeper/quota/~/a", "/zookeeper/quota/~/a/zookeeper_limits", "/zookeeper/quota/~/a/zookeeper_stats",
]
SYSTEM_PATHS = ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config", "/zookeeper/nothing"]
BAD_PATHS = [
    "", "a", "//", "~/", "~//a", "~/.", "~/a/..", "~/a/./x", "~/a\x00b", "~/\x01", "~/a\x1fb", "~/\x7f", "~/\x9f", "~/\ufff0", "~/a/\ue000",
    "~/..a", "~/a..", "~/...",
]
ACLS = [
    [[ALL, "world", "anyone"]],
    [[READ, "world", "anyone"]],
    [[ALL, "auth", ""]],
    [[READ | WRITE, "world", "anyone"], [ALL, "digest", "u:Xr1kmWXLXbV0Ff3qyjBEoxYRJ2k="]],
    [[CREATE | DELETE | ADMIN, "world", "anyone"]],
    [[ALL, "ip", "127.0.0.1"]],
    [[READ, "ip", "10.0.0.0/8"], [WRITE, "world", "anyone"]],
    [[0, "world", "anyone"]],
    [[ALL, "world", "anyone"], [ALL, "world", "anyone"]],
    [[READ, "world", "anyone"], [ALL, "auth", "ignored"]],
]
BAD_ACLS = [
    None, [], [[ALL, "nonsense", "x"]], [[ALL, "world", "me"]], [[ALL, "digest", "nocolon"]], [[ALL, "ip", "300.1.1.1"]],
    [[ALL, "ip", "10.0.0.0/33"]], [[ALL, "", ""]], [[ALL, "super", "x"]], [[64, "world", "anyone"]], [[-1, "world", "anyone"]],
    [[ALL, "digest", "a:b:c"]], [[ALL, "ip", "::1"]],
]
QUOTAS = [
    "count=3,bytes=40", "count=2,bytes=-1", "count=-1,bytes=10", "count=-1,bytes=-1=;byteHardLimit=12;countHardLimit=3",
    "count=2,bytes=1=;byteHardLimit=-1;countHardLimit=2", "count=5,bytes=5", "", "count=4", "bytes=30,count=9",
    "count=-1,bytes=-1=;byteHardLimit=30", "count=-1,bytes=-1=;countHardLimit=2;byteHardLimit=20",
]
AUTHS = [["digest", "u:p"], ["digest", "v:p"], ["digest", "u:p"], ["digest", "super:test"], ["digest", "nocolon"], ["digest", ""], ["ip", "x"]]


def sequence(seed, length=40):
    """The steps of a seed, about `length` of them."""
    return Generator(random.Random(seed)).steps(length)


class Generator:
    def __init__(self, rng):
        self.rng = rng
        self.opened = []

    def steps(self, length):
        rng = self.rng
        steps = [self.open(), ["call", "A", "create", dict(path="~", data="", acl=ACLS[0], flags=0)]]
        for _ in range(rng.randrange(3)):
            steps.append(self.open())
        for path in ("~/a", "~/b"):
            if rng.random() < 0.7:
                steps.append(["call", "A", "create", dict(path=path, data="", acl=ACLS[0], flags=0)])
        # A theme makes some operations meet each other more often.
        themes = ["any", "watches", "quota", "multi", "acl", "sequential", "ephemerals", "odd"]
        self.themes = {rng.choice(themes), rng.choice(themes)}
        if "quota" in self.themes:
            steps += self.quota()
        while len(steps) < length:
            steps += self.step()
        return steps

    def open(self):
        name = SESSIONS[len(self.opened)]
        self.opened.append(name)
        return ["open", name, self.rng.choice([30000, 30000, 20000, 60000, 90000, 0, -5, 25000])]

    def step(self):
        rng = self.rng
        draw = rng.random()
        if draw < 0.02 and len(self.opened) < MAX_SESSIONS:
            return [self.open()]
        session = rng.choice(self.opened)
        if draw < 0.025:
            fields = dict(timeout=rng.choice([30000, 0, -1, 2147483647]), zxid=rng.choice([0, 0, -1, 100000, 1 << 60]))
            return [["strange", dict(fields, read_only=rng.choice([None, True, False]), protocol=rng.choice([0, 1, -1]), session=rng.choice([0, 0, 1, -1]))]]
        if draw < 0.05:
            steps = [["reattach", session]]
            if rng.random() < 0.7:
                steps.append(["call", session, *self.set_watches()])
            return steps
        if draw < 0.06:
            return [["call", session, "closeSession", {}]]
        if draw < 0.09:
            return [["call", session, "auth", dict(zip(("scheme", "auth"), rng.choice(AUTHS[:4] if rng.random() < 0.8 else AUTHS)))]]
        if draw < 0.11:
            return self.quota()
        if draw < 0.19:
            return [["pipeline", session, [self.request() for _ in range(rng.randrange(2, 6))]]]
        return [["call", session, *self.request()]]

    # --- requests ---

    def request(self):
        rng = self.rng
        weights = dict(
            create=18, create2=6, createContainer=2, createTTL=2, delete=10, setData=12, getData=10, exists=8, getChildren=5,
            getChildren2=5, getACL=3, setACL=5, multi=8, multiRead=3, sync=1, setWatches=1, setWatches2=1, addWatch=5,
            removeWatches=3, checkWatches=2, getEphemerals=1, getAllChildrenNumber=2, whoAmI=1, ping=1, truncated=1, mutated=2,
        )
        more = {
            "any": {}, "watches": dict(addWatch=15, exists=20, getData=20, getChildren=10, removeWatches=8, checkWatches=5, setWatches2=3),
            "quota": dict(setData=25, create=25), "multi": dict(multi=40, multiRead=10), "acl": dict(setACL=20, getACL=10),
            "sequential": dict(create=40), "ephemerals": dict(create=30, getEphemerals=5), "odd": dict(truncated=6, mutated=15, getAllChildrenNumber=5),
        }
        for theme in self.themes:
            for op, weight in more[theme].items():
                weights[op] = max(weights[op], weight)
        op = rng.choices(list(weights), list(weights.values()))[0]
        if op == "multi":
            return ["multi", dict(ops=[self.write(True) for _ in range(rng.choice([0, 1, 2, 2, 3, 3, 4, 6]))])]
        if op == "multiRead":
            return ["multiRead", dict(ops=[[rng.choice(["getData", "getChildren"]), dict(path=self.path())] for _ in range(rng.randrange(5))])]
        if op in ("setWatches", "setWatches2"):
            return self.set_watches(op)
        if op == "truncated":
            return ["truncated", dict(of=self.plain(rng.choice(["getData", "exists", "getChildren2", "getACL", "addWatch", "sync"])), keep=rng.randrange(0, 12))]
        if op == "mutated":
            # Not writes: one that cannot be decoded differs (compatibility.md).
            of = self.plain(rng.choice(["getData", "exists", "getChildren2", "getACL", "addWatch", "sync", "removeWatches", "getEphemerals", "getAllChildrenNumber"]))
            if rng.random() < 0.4:
                of = rng.choice([self.set_watches(), ["multiRead", dict(ops=[["getData", dict(path="~")], ["getChildren", dict(path="~/a")]])]])
            return ["mutated", dict(of=of, at=rng.random(), byte=rng.choice([0, 1, 2, 4, 127, 128, 254, 255, rng.randrange(256)]))]
        if op in ("create", "create2", "createContainer", "createTTL", "delete", "setData", "setACL"):
            return self.write(False, op)
        return self.plain(op)

    def plain(self, op):
        rng = self.rng
        if op in ("getData", "exists", "getChildren", "getChildren2"):
            watch = rng.random() < (0.7 if "watches" in self.themes else 0.35)
            return [op, dict(path=self.path(), watch=watch)]
        if op in ("getACL", "getAllChildrenNumber", "sync"):
            return [op, dict(path=self.path())]
        if op == "getEphemerals":
            return [op, dict(path=rng.choice(["~", "~/a", "/", "", " / ", "\t", "~/a ", "~/a/x", self.path()]))]
        if op == "addWatch":
            return [op, dict(path=self.path(), mode=rng.choice([0, 1, 0, 1, 0, 1, 2, -1]))]
        if op in ("removeWatches", "checkWatches"):
            return [op, dict(path=self.path(), type=rng.choice([1, 2, 3, 3, 3, 4, 5, 0]))]
        return [op, {}]

    def write(self, in_multi, op=None):
        rng = self.rng
        if op is None:
            op = rng.choices(["create", "create2", "delete", "setData", "check", "createContainer", "createTTL"], [9, 3, 5, 6, 5, 1, 1])[0]
        if op in ("create", "create2"):
            flags = rng.choices([0, 1, 2, 3, 4], [10, 5, 5 if "sequential" not in self.themes else 20, 3, 1])[0]
            # TTL flags and none at all cannot be decoded in a multi, which compatibility.md is about.
            if not in_multi and rng.random() < 0.03:
                flags = rng.choice([5, 6, 7, -1, 100])
            return [op, self.created(flags)]
        if op == "createContainer":
            return [op, self.created(rng.choice([4, 4, 4, 0, 1, 2] if not in_multi else [4]))]
        if op == "createTTL":
            # Other flags stop Apache ZooKeeper for good (compatibility.md).
            ttl = rng.choice([10_000_000, 1 << 38, 3_600_000, 0, -1, -2, 1 << 40, (1 << 40) - 1, 1 << 62])
            return [op, dict(self.created(rng.choice([5, 6])), ttl=ttl)]
        # Reads of a null path differ (compatibility.md), writes do not.
        if not in_multi and rng.random() < 0.005:
            return ["delete", dict(path=None, version=-1)]
        if op == "delete":
            return [op, dict(path=self.path(), version=self.version())]
        if op == "setData":
            path = self.path()
            return [op, dict(path=path, data=self.data(path), version=self.version())]
        if op == "check":
            return [op, dict(path=self.path(), version=self.version())]
        path = self.path()
        # What others depend on stays open.
        if not path.startswith("~"):
            path = "~/a"
        return ["setACL", dict(path=path, acl=self.acl(0.6), version=self.version())]

    def created(self, flags):
        path = self.path()
        return dict(path=path, data=self.data(path), acl=self.acl(0.12), flags=flags)

    def set_watches(self, op=None):
        rng = self.rng
        paths = lambda: [rng.choice(GOOD_PATHS) for _ in range(rng.randrange(4))]
        op = op or rng.choice(["setWatches", "setWatches2"])
        fields = dict(zxid=rng.choice([-3, 0, 2, 5, 10, 20, 1000]), data=paths(), exist=paths(), child=paths())
        if op == "setWatches2":
            fields |= dict(persistent=paths(), recursive=paths())
        return [op, fields]

    def quota(self):
        rng = self.rng
        where = rng.choice(["~", "~/a"])
        base = "/zookeeper/quota/" + where
        make = lambda path, data="": ["call", "A", "create", dict(path=path, data=data, acl=ACLS[0], flags=0)]
        steps = [make("/zookeeper/quota/~")] + ([make(base)] if where != "~" else [])
        steps.append(make(base + "/zookeeper_limits", rng.choice(QUOTAS)))
        steps.append(make(base + "/zookeeper_stats", rng.choice(["count=1,bytes=0", "count=0,bytes=0", ""])))
        return steps

    # --- fields ---

    def path(self):
        rng = self.rng
        draw = rng.random()
        if draw < 0.04:
            return rng.choice(SYSTEM_PATHS)
        if draw < (0.15 if "odd" in self.themes else 0.06):
            return rng.choice(BAD_PATHS)
        if draw < (0.3 if "quota" in self.themes else 0.08):
            return rng.choice(QUOTA_PATHS)
        return rng.choice(GOOD_PATHS)

    def version(self):
        rng = self.rng
        if rng.random() < 0.65:
            return -1
        return rng.choice([0, 0, 1, 1, 2, 3, -2, 2147483647, -2147483648])

    def acl(self, special):
        rng = self.rng
        if rng.random() >= special:
            return ACLS[0]
        return rng.choice(ACLS) if rng.random() < 0.75 else rng.choice(BAD_ACLS)

    def data(self, path):
        rng = self.rng
        # Any other text there makes Apache ZooKeeper fail (compatibility.md).
        if path.endswith(("zookeeper_limits", "zookeeper_stats")):
            return rng.choice(QUOTAS)
        draw = rng.random()
        if draw < 0.06:
            return None
        if draw < 0.2:
            return ""
        if draw < 0.9:
            return rng.choice(["x", "0123456789", "abc" * 4, *QUOTAS[:4]])
        # A number stands for that many bytes.
        return rng.choice([100, 1000, 5000, 20000] + ([900_000] if rng.random() < 0.05 else []))
