"""An ensemble that was secured for ZooKeeper, and clients that were.

Key stores are made as ZooKeeper's administrator's guide says, by `keytool` with a certificate of its own for each party, and as the C
client's `gencerts.sh` does, by `openssl` with an authority. The `zoo.cfg` of the three servers has ZooKeeper's own settings: TLS for
clients and between servers, and logins by SASL DIGEST-MD5 from a JAAS file.
"""

import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import outcomes
import servers
import toolchain

SUMMARY = "TLS and SASL with stores by keytool and openssl: zkCli (Java) and openssl"
NEEDS_SERVER = False

PASSWORD = "storepassword"
# One command of a client or a tool.
LIMIT_S = 60
LOGINS = """Server {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    user_ann="her password";
};
"""
LOGIN = """Client {{
    org.apache.zookeeper.server.auth.DigestLoginModule required
    username="ann"
    password="{}";
}};
"""


def prepare(_kit: Any) -> None:
    toolchain.tool("openssl")
    toolchain.tool("keytool")
    toolchain.zookeeper_classpath()


class Files:
    """Stores and other files, in one directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        # The servers verify each other's certificates against the address in their `server.N` lines.
        of_servers = ["-dname", "cn=localhost", "-ext", "san=dns:localhost,ip:127.0.0.1"]
        for name, subject in [("server.jks", of_servers), ("java.jks", ["-dname", "cn=java"])]:
            self.keytool("-genkeypair", "-alias", "mine", "-keyalg", "RSA", "-keysize", "2048", *subject, "-keystore", name)
            self.keytool("-exportcert", "-alias", "mine", "-keystore", name, "-file", f"{name}.cer", "-rfc")
        self.openssl("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=authority", "-keyout", "ca.key", "-out", "ca.pem")
        self.openssl("req", "-new", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=pem", "-keyout", "pem.key", "-out", "pem.csr")
        self.openssl("x509", "-req", "-in", "pem.csr", "-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial", "-out", "pem.cer")
        self.write("pem.pem", self.read("pem.key") + self.read("pem.cer"))
        self.openssl("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=stranger", "-keyout", "no.key", "-out", "no.cer")
        for alias, certificate in [("server", "server.jks.cer"), ("java", "java.jks.cer"), ("authority", "ca.pem")]:
            self.keytool("-importcert", "-noprompt", "-alias", alias, "-file", certificate, "-keystore", "trust.jks")
        self.write("server.jaas", LOGINS)
        self.write("ann.jaas", LOGIN.format("her password"))
        self.write("wrong.jaas", LOGIN.format("another one"))

    def __getitem__(self, name: str) -> str:
        return str(self.directory / name)

    def read(self, name: str) -> str:
        return Path(self[name]).read_text()

    def write(self, name: str, text: str) -> None:
        Path(self[name]).write_text(text)

    def keytool(self, *arguments: str) -> None:
        quick = ["-J-XX:+UseSerialGC", "-J-XX:TieredStopAtLevel=1"]
        toolchain.run([toolchain.tool("keytool"), *quick, *arguments, "-storepass", PASSWORD], cwd=self.directory)

    def openssl(self, *arguments: str) -> None:
        toolchain.run([toolchain.tool("openssl"), *arguments], cwd=self.directory)


def ensemble(kit: Any, files: Files) -> list[Any]:
    """Three servers, which do not run yet; `secure_port` is where clients come with TLS."""
    count = 3
    ports = servers.free_ports(4 * count)
    settings = {
        **servers.ENSEMBLE_SETTINGS,
        "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
        "authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        # Apache ZooKeeper gets it as a property of Java, and takes no notice of this line.
        "ostler.jaasFile": files["server.jaas"],
        "sslQuorum": "true",
    }
    for prefix in ("ssl.", "ssl.quorum."):
        settings[f"{prefix}keyStore.location"] = files["server.jks"]
        settings[f"{prefix}keyStore.password"] = PASSWORD
        settings[f"{prefix}trustStore.location"] = files["trust.jks"]
        settings[f"{prefix}trustStore.password"] = PASSWORD
    for index in range(count):
        client, quorum, election = ports[index], ports[count + index], ports[2 * count + index]
        settings[f"server.{index + 1}"] = f"127.0.0.1:{quorum}:{election}:participant;127.0.0.1:{client}"
    # In FIPS mode, which is its default, ZooKeeper refuses DIGEST-MD5.
    properties = {"java.security.auth.login.config": files["server.jaas"], "zookeeper.fips-mode": "false"}
    members = []
    for index in range(count):
        more = {**settings, "secureClientPort": str(ports[3 * count + index])}
        directory = toolchain.WORK / "servers" / f"secured.{kit.mode}-{index + 1}"
        server: Any = servers.Server(kit.server_kind, directory, ports[index], index + 1, more)
        server.command = servers.command(kit.server_kind, server.config_file, properties)
        server.secure_port = more["secureClientPort"]
        members.append(server)
    return members


class Clients:
    """The clients of one ensemble. Each method returns what a program has printed."""

    def __init__(self, kit: Any, files: Files, members: list[Any]) -> None:
        self.files = files
        self.members = members
        self.log = kit.log_file()
        self.log.unlink(missing_ok=True)

    def run(self, arguments: list[str], typed: str) -> str:
        with open(self.log, "a") as log:
            log.write(f"\n== {' '.join(arguments)}\n")
        try:
            options: dict[str, Any] = {"cwd": self.files.directory, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
            done = subprocess.run(arguments, input=typed, text=True, timeout=LIMIT_S, **options)
            printed = str(done.stdout)
        except subprocess.TimeoutExpired as expired:
            printed = f"{(expired.stdout or b'').decode(errors='replace')}\nended after {LIMIT_S} s"
        with open(self.log, "a") as log:
            log.write(printed)
        return printed

    def shell(self, member: int, commands: list[str], options: list[str], *, secure: bool = True) -> str:
        """What zkCli answers on the TLS port or the plain port of a server."""
        server = self.members[member]
        port = server.secure_port if secure else server.port
        java = [
            toolchain.tool("java"),
            *("-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dcompat.log.level=WARN"),
            *(option for option in options if option.startswith("-D")),
            *("-cp", toolchain.zookeeper_classpath(), "org.apache.zookeeper.ZooKeeperMain"),
            *("-waitforconnection", "-timeout", "30000", "-server", f"localhost:{port}"),
            *(option for option in options if not option.startswith("-D")),
        ]
        return self.run(java, "".join(f"{command}\n" for command in [*commands, "quit"]))

    def with_stores(self) -> list[str]:
        """Java's properties, as in the guide."""
        return [
            "-Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty",
            "-Dzookeeper.client.secure=true",
            f"-Dzookeeper.ssl.keyStore.location={self.files['java.jks']}",
            f"-Dzookeeper.ssl.keyStore.password={PASSWORD}",
            f"-Dzookeeper.ssl.trustStore.location={self.files['trust.jks']}",
            f"-Dzookeeper.ssl.trustStore.password={PASSWORD}",
        ]

    def with_login(self, jaas: str) -> list[str]:
        """What a login by DIGEST-MD5 needs since ZooKeeper 3.9.4."""
        return [f"-Djava.security.auth.login.config={self.files[jaas]}", "-Dzookeeper.fips-mode=false"]

    def word(self, certificate: str, word: str) -> str:
        """A four-letter word over TLS, by openssl."""
        files = self.files
        certificates = ["-CAfile", files["server.jks.cer"], "-cert", files[f"{certificate}.cer"], "-key", files[f"{certificate}.key"]]
        place = f"127.0.0.1:{self.members[0].secure_port}"
        return self.run([toolchain.tool("openssl"), "s_client", "-quiet", "-verify_return_error", *certificates, "-connect", place], word)


def keytool_stores_and_login(clients: Clients) -> None:
    commands = ["create /java text x509:CN=java:cdrwa", "get /java", "create /ann hers sasl:ann:cdrwa", "whoami"]
    answers = clients.shell(0, commands, clients.with_stores() + clients.with_login("ann.jaas"))
    expect(answers, "Created /java", "text", "Created /ann", "x509: CN=java", "sasl: ann")


def pem_stores(clients: Clients) -> None:
    """By a configuration file. Another certificate is another user."""
    files = clients.files
    settings = {
        "clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
        "client.secure": "true",
        "ssl.keyStore.location": files["pem.pem"],
        "ssl.trustStore.location": files["server.pem"],
    }
    files.write("server.pem", files.read("server.jks.cer"))
    files.write("client.cfg", "".join(f"zookeeper.{key}={value}\n" for key, value in settings.items()))
    answers = clients.shell(1, ["whoami", "sync /", "get /java"], ["-client-configuration", files["client.cfg"]])
    expect(answers, "CN=pem", "Insufficient permission : /java")


def openssl(clients: Clients) -> None:
    expect(clients.word("pem", "ruok"), "imok")


def unknown_certificate(clients: Clients) -> None:
    answer = clients.word("no", "ruok")
    if "imok" in answer:
        raise AssertionError("a certificate is accepted that nobody in the trust store vouches for")
    expect(answer, "alert")


def login_without_tls(clients: Clients) -> None:
    expect(clients.shell(2, ["sync /", "get /ann"], clients.with_login("ann.jaas"), secure=False), "hers")


def wrong_password(clients: Clients) -> None:
    answers = clients.shell(0, ["get /ann"], clients.with_login("wrong.jaas"), secure=False)
    if "hers" in answers:
        raise AssertionError("it reads what is ann's")
    expect(answers, "AuthFailed")


def servers_over_tls(clients: Clients) -> None:
    """They have found each other, and take no plain text."""
    modes = sorted(line for member in clients.members for line in member.word("srvr").splitlines() if line.startswith("Mode:"))
    expect(" ".join(modes), "Mode: follower Mode: follower Mode: leader")


CASES: dict[str, Callable[[Clients], None]] = {
    "tls.keytool-stores-and-login": keytool_stores_and_login,
    "tls.pem-stores": pem_stores,
    "tls.openssl": openssl,
    "tls.unknown-certificate": unknown_certificate,
    "sasl.without-tls": login_without_tls,
    "sasl.wrong-password": wrong_password,
    "tls.between-servers": servers_over_tls,
}


def expect(printed: str, *texts: str) -> None:
    for text in texts:
        if text not in printed:
            raise AssertionError(f"no {text!r} in {' | '.join(printed.split())[-300:]}")


def run(kit: Any) -> list[outcomes.Case]:
    files = Files(kit.work("files"))
    members = ensemble(kit, files)
    cases = []
    try:
        for server in members:
            server.launch()
        for server in members:
            server.wait_until_it_serves()
        clients = Clients(kit, files, members)
        for name, case in CASES.items():
            try:
                case(clients)
                cases.append(outcomes.Case(name, outcomes.PASSED))
            except AssertionError as error:
                cases.append(outcomes.Case(name, outcomes.FAILED, str(error)))
        cases.append(stop(members))
    finally:
        for server in members:
            server.kill()
            shutil.copyfile(server.log_file, kit.log_file(f"server-{server.myid}.log"))
            shutil.rmtree(server.directory, ignore_errors=True)
    return cases


def stop(members: list[Any]) -> outcomes.Case:
    """All must end by SIGTERM."""
    for server in members:
        server.process.terminate()
    deadline = time.monotonic() + servers.STOP_LIMIT_S
    while any(server.running for server in members) and time.monotonic() < deadline:
        time.sleep(0.05)
    left = [server.myid for server in members if server.running]
    return outcomes.Case("stop", outcomes.FAILED if left else outcomes.PASSED, f"SIGTERM does not end {left}" if left else "")
