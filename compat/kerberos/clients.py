#!/usr/bin/env python3
"""Clients of ZooKeeper log in to Ostler with Kerberos tickets: kazoo, ZooKeeper's own in Java, and `ostler shell`.

    compat/kerberos/run compat/kerberos/clients.py [CHECK...]

Each check starts a server with a zoo.cfg and a JAAS file as Apache ZooKeeper has them. OSTLER_BIN names a program with the feature gssapi;
without it one is built in target/debug.
"""

import contextlib
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "lib"))

import toolchain  # noqa: E402
from servers import Server  # noqa: E402

# Of `run`, which describes the realm.
if "KERBEROS_DIRECTORY" not in os.environ:
    sys.exit("this needs a Kerberos server: compat/kerberos/run compat/kerberos/clients.py")
DIRECTORY = Path(os.environ["KERBEROS_DIRECTORY"])
CLIENT_KEYS = os.environ["KRB5_CLIENT_KTNAME"]
# The JAAS file names the server's keys, as it does for ZooKeeper. Nothing else tells the server.
SERVER_KEYS = Path(os.environ.pop("KRB5_KTNAME"))
KRB5_CONFIG = Path(os.environ["KRB5_CONFIG"])

LIMIT_S = 60
BOB, KAFKA, EVE = "bob@OSTLER.TEST", "kafka/localhost@OSTLER.TEST", "eve@ELSEWHERE.TEST"


def build() -> str:
    """The server with the feature. All features together, as tests have them, so that the other crates need not be built again."""
    toolchain.note("cargo build: ostler with the feature gssapi")
    cargo = [toolchain.tool("cargo"), "build", "--quiet", "--workspace", "--bin", "ostler", "--features", "ostler/gssapi"]
    toolchain.run(cargo, cwd=toolchain.REPOSITORY)
    return str(toolchain.target() / "debug" / "ostler")


def jaas_file(section: str, keys: object, principal: str) -> Path:
    """The login of a server or a client, in the words of ZooKeeper's documentation."""
    file = DIRECTORY / f"{section}-{principal.replace('/', '-')}.conf"
    file.write_text(
        f"{section} {{\n"
        "    com.sun.security.auth.module.Krb5LoginModule required\n"
        f'    useKeyTab=true\n    keyTab="{keys}"\n    storeKey=true\n    useTicketCache=false\n    principal="{principal}";\n'
        "};\n"
    )
    return file


@contextlib.contextmanager
def serving(settings: dict[str, str] | None = None, keys: Path = SERVER_KEYS, krb5_config: Path = KRB5_CONFIG) -> Iterator[Server]:
    """A server that is zookeeper/localhost."""
    jaas = jaas_file("Server", keys, "zookeeper/localhost@OSTLER.TEST")
    more = {
        "authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        "ostler.jaasFile": jaas,
        **(settings or {}),
    }
    server = Server("ostler", DIRECTORY / "server", more=more)
    server.command = ["env", f"KRB5_CONFIG={krb5_config}", *server.command]
    server.start()
    try:
        yield server
    finally:
        server.stop()


def kazoo(principal: str, late_s: int = 0) -> list[str]:
    """The beginning of a command line: kazoo, in a program with some commands of zkCli."""
    environment = toolchain.python_environment("kerberos", HERE / "requirements.txt")
    return [f"{environment}/bin/python", f"{HERE}/kazoo_client.py", "localhost", principal, str(late_s)]


def java(principal: str) -> list[str]:
    """zkCli."""
    return [
        toolchain.tool("java"),
        *("-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dcompat.log.level=WARN"),
        f"-Djava.security.krb5.conf={KRB5_CONFIG}",
        f"-Djava.security.auth.login.config={jaas_file('Client', CLIENT_KEYS, principal)}",
        *("-cp", toolchain.zookeeper_classpath(), "org.apache.zookeeper.ZooKeeperMain", "-server", "localhost"),
    ]


def shell(principal: str) -> list[str]:
    """The Rust client."""
    configuration = DIRECTORY / "client.properties"
    configuration.write_text(f"java.security.auth.login.config={jaas_file('Client', CLIENT_KEYS, principal)}\n")
    return [toolchain.ostler_binary(), "shell", "--client-configuration", str(configuration), "localhost"]


Client = Callable[[str], list[str]]
CLIENTS: tuple[Client, ...] = (kazoo, java, shell)


def ask(server: Server, client: list[str], *command: str) -> str:
    """What a client prints for a command of zkCli, errors too."""
    arguments = [f"localhost:{server.port}" if word == "localhost" else word for word in client]
    done = subprocess.run([*arguments, *command], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=LIMIT_S)
    return done.stdout + done.stderr


def expect(text: str, expected: str) -> None:
    """`expected` must be in `text`."""
    assert expected in text, f"{expected!r} is not in\n{text}"


def expect_user(server: Server, client: list[str], user: str) -> None:
    """The server must say that the client is `user`."""
    answer = ask(server, client, "whoami")
    assert re.findall("^sasl: (.*)$", answer, re.MULTILINE) == [user], f"not {user}:\n{answer}"


def expect_log(server: Server, expected: str) -> None:
    """The server's log must have a line with `expected`, or get it soon."""
    deadline = time.monotonic() + LIMIT_S
    while expected not in server.log_file.read_text():
        assert time.monotonic() < deadline, f"{expected!r} is not in the log"
        time.sleep(0.05)


def names() -> None:
    """The user is the principal, without what the settings take away."""
    with serving() as server:
        for client in CLIENTS:
            for principal in (BOB, KAFKA):
                expect_user(server, client(principal), principal)
    without_host = {"kerberos.removeHostFromPrincipal": "true"}
    without_realm = {"kerberos.removeRealmFromPrincipal": "true"}
    rules = {"security.auth_to_local": "RULE:[2:$1](kafka)s/.*/broker/ DEFAULT"}
    for settings, bob, kafka in (
        (without_host, BOB, "kafka@OSTLER.TEST"),
        (without_realm, "bob", "kafka/localhost"),
        (rules, BOB, "broker/localhost@OSTLER.TEST"),
        ({**without_host, **without_realm, **rules}, "bob", "broker"),
    ):
        with serving(settings) as server:
            expect_user(server, kazoo(BOB), bob)
            expect_user(server, kazoo(KAFKA), kafka)


def acls() -> None:
    """A znode of one client is his, whatever program he uses. `superUser` names somebody who may read it all the same."""
    with serving({"superUser": KAFKA}) as server:
        ask(server, shell(BOB), "create", "/bob", "his", f"sasl:{BOB}:cdrwa")
        for client in CLIENTS:
            expect(ask(server, client(BOB), "get", "/bob"), "his")
            expect(ask(server, client(KAFKA), "get", "/bob"), "his")
        stranger = [toolchain.ostler_binary(), "shell", "localhost"]
        expect(ask(server, stranger, "get", "/bob"), "Insufficient permission")
    with serving() as server:
        ask(server, java(BOB), "create", "/bob", "his", f"sasl:{BOB}:cdrwa")
        expect(ask(server, shell(KAFKA), "get", "/bob"), "Insufficient permission")
        expect(ask(server, kazoo(KAFKA), "get", "/bob"), "NoAuthError")


def no_ticket() -> None:
    """Who gets no ticket cannot log in, and learns why from his own side."""
    nobody = "nobody@OSTLER.TEST"
    with serving({"sessionRequireClientSASLAuth": "true"}) as server:
        for client, reason in ((kazoo, "Can't find client principal"), (java, "No password provided"), (shell, nobody)):
            expect(ask(server, client(nobody), "whoami"), reason)
        expect_log(server, "the client has to log in first")


def expired_ticket() -> None:
    """A ticket that ends on its way is refused."""
    # Kerberos tolerates clocks that differ by five minutes.
    strict = DIRECTORY / "strict.conf"
    strict.write_text(KRB5_CONFIG.read_text().replace("[libdefaults]", "[libdefaults]\n    clockskew = 1"))
    with serving(krb5_config=strict) as server:
        expect(ask(server, kazoo("brief@OSTLER.TEST", late_s=5), "whoami"), "AuthFailedError")
        expect_log(server, "Ticket expired")


def foreign_ticket() -> None:
    """Who belongs to another realm needs a rule."""
    with serving() as server:
        expect(ask(server, kazoo(EVE), "whoami"), "AuthFailedError")
        expect_log(server, f'no rule in security.auth_to_local matches the principal "{EVE}"')
    with serving({"security.auth_to_local": "RULE:[1:$1@$0](.*@ELSEWHERE.TEST)s/@.*// DEFAULT"}) as server:
        for client in CLIENTS:
            expect_user(server, client(EVE), EVE)


def server_without_key() -> None:
    """A server needs its key, and takes up a new one while it runs."""
    keys = DIRECTORY / "other.keytab"
    shutil.copy(CLIENT_KEYS.removeprefix("FILE:"), keys)
    try:
        with serving(keys=keys):
            raise AssertionError("it serves")
    except toolchain.SetupError as error:
        expect(str(error), "no key for the principal")

    shutil.copy(SERVER_KEYS, keys)
    with serving(keys=keys) as server:
        new = DIRECTORY / "new.keytab"
        subprocess.run(["/usr/sbin/kadmin.local", "ktadd", "-k", new, "zookeeper/localhost"], check=True, stdout=subprocess.DEVNULL)
        # For the other checks. This server has its own copy of the old key.
        shutil.copy(new, SERVER_KEYS)
        # Tickets for the old key go on being good.
        shutil.rmtree(DIRECTORY / "tickets")
        (DIRECTORY / "tickets").mkdir()
        expect(ask(server, kazoo(BOB), "whoami"), "AuthFailedError")
        expect_log(server, "Cannot find key for zookeeper/localhost@OSTLER.TEST")
        new.replace(keys)
        expect_user(server, kazoo(BOB), BOB)


CHECKS = {check.__name__: check for check in (names, acls, no_ticket, expired_ticket, foreign_ticket, server_without_key)}


def main() -> int:
    """Runs the checks that are named, or all."""
    if "OSTLER_BIN" not in os.environ:
        os.environ["OSTLER_BIN"] = build()
    failed = 0
    for name in sys.argv[1:] or CHECKS:
        try:
            CHECKS[name]()
            print(f"ok {name}", flush=True)
        except (AssertionError, subprocess.TimeoutExpired, toolchain.SetupError) as problem:
            failed += 1
            log = DIRECTORY / "server" / "server.log"
            print(f"not ok {name}: {problem}\nThe server's log:\n{log.read_text() if log.exists() else ''}", flush=True)
    return 1 if failed else 0


sys.exit(main())
