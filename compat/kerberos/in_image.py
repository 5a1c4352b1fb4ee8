"""Cases of the suite `image` with Kerberos. The KDC and the clients run on the loopback interface of the container's network namespace."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Any

import toolchain

if TYPE_CHECKING:
    from collections.abc import Iterator

HERE = Path(__file__).resolve().parent
LIMIT_S = 60
KAFKA = "kafka/localhost@OSTLER.TEST"
# The lines that Hadoop's distributions add to zoo.cfg.
SETTINGS = (
    "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider jaasLoginRenew=3600000 "
    "kerberos.removeHostFromPrincipal=true kerberos.removeRealmFromPrincipal=true"
)
JAAS = """{} {{
    com.sun.security.auth.module.Krb5LoginModule required
    useKeyTab=true storeKey=true useTicketCache=false keyTab="{}" principal="{}";
}};
"""


@contextlib.contextmanager
def kdc(inside: list[str]) -> Iterator[Path]:
    """Runs the KDC of `run` behind a command prefix, and yields the directory with its keytabs and krb5.conf."""
    command = [*inside, str(HERE / "run"), "sh", "-c", 'echo "$KERBEROS_DIRECTORY"; cat']
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        directory = process.stdout.readline().strip()
        assert directory, "the KDC did not start"
        yield Path(directory)


def expect_java_login(server: Any, inside: list[str], realm: Path) -> None:
    """ZooKeeper's own zkCli logs in as KAFKA, and gets the short name."""
    server.serves()
    (realm / "client.jaas").write_text(JAAS.format("Client", realm / "client.keytab", KAFKA))
    command = [
        *(*inside, toolchain.tool("java"), "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dcompat.log.level=WARN"),
        *(f"-Djava.security.krb5.conf={realm}/krb5.conf", f"-Djava.security.auth.login.config={realm}/client.jaas"),
        *("-cp", toolchain.zookeeper_classpath(), "org.apache.zookeeper.ZooKeeperMain", "-server", "localhost:2181", "whoami"),
    ]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert "sasl: kafka\n" in done.stdout, done.stdout + done.stderr + server.output()


def kerberos_as_hadoop_configures_it(test: Any) -> None:
    """A JAAS file, a keytab and krb5.conf in a volume, named by Java's properties; also on a read-only root."""
    toolchain.kerberos_server()
    inside = ["nsenter", f"--net={test.network.join('zoo1')}"]
    with kdc(inside) as realm:
        files = test.volume("kerberos")
        for name in ("server.keytab", "client.keytab"):
            shutil.copy(realm / name, files)
            os.chown(files / name, 1000, 1000)
        # The first line of this file on Red Hat's systems.
        (files / "krb5.conf").write_text("includedir /etc/krb5.conf.d/\n" + (realm / "krb5.conf").read_text())
        # The principal has no realm, so the server must read krb5.conf.
        server_section = JAAS.format("Server", "/kerberos/server.keytab", "zookeeper/localhost")
        (files / "jaas.conf").write_text(server_section + JAAS.format("Client", "/kerberos/client.keytab", "bob"))
        (files / "client.properties").write_text("java.security.auth.login.config=jaas.conf\n")
        login = "-Djava.security.auth.login.config=/kerberos/jaas.conf"

        variables = {"ZOO_CFG_EXTRA": SETTINGS, "SERVER_JVMFLAGS": f"{login} -Djava.security.krb5.conf=/kerberos/krb5.conf"}
        server = test.start(variables=variables, volumes={"/kerberos": files})
        expect_java_login(server, inside, realm)
        client = ("KRB5_CONFIG=/kerberos/krb5.conf", "KRB5_CLIENT_KTNAME=/kerberos/client.keytab")
        shell = server.execute("env", *client, "zkCli.sh", "--client-configuration", "/kerberos/client.properties", "localhost", "whoami")
        assert "sasl: bob\n" in shell.stdout, shell.stdout + shell.stderr
        shell = server.execute("env", f"CLIENT_JVMFLAGS={variables['SERVER_JVMFLAGS']}", "zkCli.sh", "localhost", "whoami")
        assert "sasl: bob\n" in shell.stdout, shell.stdout + shell.stderr
        server.stop()

        volumes = {"/kerberos": files, "/etc/krb5.conf": files / "krb5.conf", "/data": test.volume("data", 1000)}
        server = test.start(variables={"ZOO_CFG_EXTRA": SETTINGS, "JVMFLAGS": login}, volumes=volumes, user="1000:1000", read_only=True)
        expect_java_login(server, inside, realm)
        server.stop()

        os.chown(files / "server.keytab", 0, 0)
        server = test.start(variables=variables, volumes={"/kerberos": files})
        assert server.ended() == 2 and "Permission denied" in server.output(), server.output()
