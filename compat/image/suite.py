"""The image of packaging/image, in containers: as the images of ZooKeeper are started, asked and stopped."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

sys.path.insert(0, str(Path(__file__).resolve().parent))
sys.path.extend(str(Path(__file__).resolve().parents[2] / name) for name in ("compat/kerberos", "packaging"))

import outcomes
import toolchain
from containers import Container, Image, Network
from in_image import kerberos_as_hadoop_configures_it
from program import has_kerberos

if TYPE_CHECKING:
    from collections.abc import Callable

    from suites import Kit

SUMMARY = "the container image, started and asked as charts and compose files do"
# It starts its servers in containers.
NEEDS_SERVER = False

# The goal for what a machine downloads.
MOST_BYTES = 26_000_000
GOLDEN = toolchain.REPOSITORY / "crates" / "zkfiles" / "tests" / "golden" / "stopped" / "version-2"
FENCE = "log.7fffffffffffffff"


def prepare(kit: Kit) -> None:
    """Makes the image."""
    if kit.server_kind != "ostler":
        raise toolchain.Unavailable("it is about Ostler's image")
    if os.geteuid() != 0 or shutil.which("apt-get") is None:
        raise toolchain.Unavailable("containers need root, and the image Debian's packages")
    if not toolchain.has_namespaces():
        raise toolchain.Unavailable("no namespaces here")
    shutil.rmtree(kit.work("run"), ignore_errors=True)
    kit.work("run").mkdir()
    build = [toolchain.REPOSITORY / "packaging" / "image" / "build", "--program", toolchain.ostler_binary()]
    toolchain.run([*build, "--output", kit.work("image.tar")])


def run(kit: Kit) -> list[outcomes.Case]:
    """Runs the cases."""
    directory = kit.work("run")
    image = Image(kit.work("image.tar"), directory)
    network = Network(directory)
    results = []
    with_kerberos = [kerberos_as_hadoop_configures_it] if has_kerberos(Path(toolchain.ostler_binary())) else []
    if not with_kerberos:
        print("left out: Kerberos in the image: the program was built without the feature gssapi")
    try:
        for case in CASES + with_kerberos:
            place = directory / case.__name__
            place.mkdir()
            test = Test(image, network, place)
            try:
                case(test)
                results.append(outcomes.Case(case.__name__, outcomes.PASSED))
            except (AssertionError, OSError, subprocess.SubprocessError, toolchain.SetupError) as error:
                results.append(outcomes.Case(case.__name__, outcomes.FAILED, str(error)[:3000]))
            finally:
                test.end()
            if results[-1].outcome == outcomes.PASSED:
                # Each container has a copy of the image.
                shutil.rmtree(place, ignore_errors=True)
    finally:
        network.close()
    return results


class Test:
    """What a case works with: containers that end with it."""

    def __init__(self, image: Image, network: Network, directory: Path) -> None:
        self.image, self.network, self.directory = image, network, directory
        self.containers: list[Container] = []

    def start(self, name: str = "zoo1", command: list[str] | None = None, **options: object) -> Container:
        """`docker run`."""
        container = Container(self.image, self.network, self.directory, name, command, **options)  # type: ignore[arg-type]
        self.containers.append(container)
        return container

    def volume(self, name: str, owner: int = 0) -> Path:
        """A new directory of the host, as of a bind mount or a claim."""
        place = self.directory / "volumes" / name
        place.mkdir(parents=True)
        os.chown(place, owner, owner)
        return place

    def old_volume(self, name: str, *patterns: str, owner: int = 1000) -> Path:
        """A volume with those files of a stopped ZooKeeper that match."""
        place = self.volume(name)
        (place / "version-2").mkdir()
        for pattern in patterns:
            for file in GOLDEN.glob(pattern):
                shutil.copy(file, place / "version-2")
        toolchain.run(["chown", "-R", f"{owner}:0", place])
        return place

    def end(self) -> None:
        """Stops what still runs."""
        for container in self.containers:
            container.stop()


def answers(container: Container, *command: str, expected: str = "") -> None:
    """The command succeeds, and says what is expected."""
    done = container.execute(*command)
    told = f"{' '.join(command)}: {done.returncode}, {done.stdout!r}, {done.stderr!r}"
    assert done.returncode == 0 and expected in done.stdout, told


def is_alive(container: Container, image: Image) -> bool:
    """Runs the image's HEALTHCHECK."""
    return container.execute(*image.config["config"]["Healthcheck"]["Test"][1:]).returncode == 0


def is_refused(container: Container, *parts: str) -> None:
    """The container ends without a server, and its output has all the parts."""
    assert container.ended() == 2 and all(part in container.output() for part in parts), container.output()


def keeps_a_write(test: Test, first: dict[str, Path], second: dict[str, Path]) -> Container:
    """A write to a container with the first volumes is there in a new one with the second, which is returned."""
    server = test.start(volumes=first)
    server.serves()
    answers(server, "zkCli.sh", "create", "/new", "kept")
    server.stop()
    again = test.start(volumes=second)
    again.serves()
    answers(again, "zkCli.sh", "get", "/new", expected="kept")
    return again


def archive_is_small_and_readable(test: Test) -> None:
    """The archive is for OCI's and for Docker's readers, and no larger than it should be."""
    archive = test.directory.parent.parent / "image.tar"
    assert archive.stat().st_size < MOST_BYTES, archive.stat().st_size
    for form in ("docker-archive", "oci-archive"):
        copy = test.directory / form
        source = f"{form}:{archive}" + (":latest" if form == "oci-archive" else "")
        toolchain.run([toolchain.tool("skopeo"), "--insecure-policy", "copy", "--quiet", source, f"oci:{copy}:latest"])


def one_server(test: Test) -> None:
    """Without any variable, by the probes and commands that people use; data survives the container."""
    data = test.volume("data")
    variables = {"ZOO_4LW_COMMANDS_WHITELIST": "*"}
    server = test.start(variables=variables, volumes={"/data": data})
    server.serves()
    answers(server, "grep", "^raft ", "/usr/share/doc/ostler/LIBRARIES", expected="Apache-2.0")
    answers(server, "zkServer.sh", "status", expected="Mode: standalone")
    answers(server, "bash", "-c", "echo ruok | nc localhost 2181 | grep imok")
    answers(server, "/bin/bash", "-c", "echo ruok | timeout 2 nc -w 2 -q 1 localhost 2181 | grep imok")
    answers(server, "sh", "-c", "[ $(echo ruok | nc 127.0.0.1 2181) = imok ]")
    answers(server, "bash", "-c", 'exec 3<>/dev/tcp/127.0.0.1/2181; printf ruok >&3; [[ "$(tee <&3)" == imok ]]')
    answers(server, "bash", "-c", "echo mntr | nc localhost 2181 | awk '/zk_server_state/ {print $2}'", expected="standalone")
    answers(server, "wget", "-q", "-O", "-", "http://localhost:8080/commands/ruok")
    answers(server, "sh", "-c", "curl -s -m 2 http://localhost:8080/commands/ruok | grep error | grep null")
    answers(server, "curl", "-fsSo", "/dev/null", "-w", "%{http_code}", "localhost:8080/readyz", expected="200")
    assert server.execute("curl", "-sf", "http://localhost:8080/none").returncode == 22
    assert server.execute("curl", "http://localhost:1/").returncode == 7
    answers(server, "zkCli.sh", "-server", "localhost:2181", "create", "/kept", "here")
    answers(server, "bash", "-c", "./bin/zkCli.sh ls /", expected="kept")
    answers(server, "sh", "-c", "$(echo /apache-zookeeper-*)/bin/zkCli.sh get /kept", expected="here")
    version = server.execute("sh", "-c", "echo srvr | nc localhost 2181 | head -n 1").stdout
    home = test.image.config["config"]["WorkingDir"]
    assert version.partition(": ")[2].partition("-")[0] in home, f"{version!r} in {home}"
    assert server.stop() == 0
    again = test.start("zoo1-again", variables=variables, volumes={"/data": data})
    again.serves()
    answers(again, "zkCli.sh", "get", "/kept", expected="here")


def three_servers(test: Test) -> None:
    """The compose file in the documentation of the official image."""
    servers = " ".join(f"server.{n}=zoo{n}:2888:3888;2181" for n in (1, 2, 3))
    ensemble = []
    for n in (1, 2, 3):
        ensemble.append(test.start(f"zoo{n}", variables={"ZOO_MY_ID": str(n), "ZOO_SERVERS": servers}))
        # Swarm lets the others find a server only when it is healthy.
        ensemble[-1].until("its health check passes", lambda: is_alive(ensemble[-1], test.image))
    for server in ensemble:
        server.serves()
    answers(ensemble[0], "zkCli.sh", "-server", "zoo2:2181", "create", "/shared", "x")
    answers(ensemble[2], "zkCli.sh", "-server", "zoo3:2181", "sync", "/")
    modes = sorted(server.execute("zkServer.sh", "status").stdout for server in ensemble)
    assert modes == ["Mode: follower\n", "Mode: follower\n", "Mode: leader\n"], modes


def any_user_with_a_read_only_root(test: Test) -> None:
    """As OpenShift and careful charts run it: only the volume can be written."""
    data = test.volume("data", 123456)
    flags = {"JVMFLAGS": "-Xmx64m -Djute.maxbuffer=2097152"}
    server = test.start(user="123456:123456", read_only=True, volumes={"/data": data}, variables=flags)
    server.serves()
    answers(server, "zkServer.sh", "status", expected="Mode: standalone")
    answers(server, "sh", "-c", "echo srvr | nc localhost 2181", expected="standalone")
    assert "-Xmx64m" in server.output()
    answers(server, "curl", "http://localhost:8080/commands/sysp", expected="2097152")


def the_user_of_the_image(test: Test) -> None:
    """As charts with runAsUser 1000 run it."""
    server = test.start(user="1000:1000")
    server.serves()
    answers(server, "id", "-un", expected="zookeeper")


def root_without_capabilities(test: Test) -> None:
    """As compose files with `cap_drop: [ALL]` run it: it cannot become another user."""
    server = test.start(capabilities="")
    server.serves()
    assert "goes on as root" in server.output(), server.output()


def bitnamis_volumes_and_names(test: Test) -> None:
    """Its chart: a command of bash, its volume, a read-only root with a volume for the configuration, its own probe."""
    volumes = {"/bitnami/zookeeper": test.volume("data", 1001), "/opt/bitnami/zookeeper/conf": test.volume("conf", 1001)}
    script = """
        if [[ -f /bitnami/zookeeper/data/myid ]]; then ZOO_SERVER_ID=$(cat /bitnami/zookeeper/data/myid)
        elif [[ $(hostname -s) =~ (.*)-([0-9]+)$ ]]; then ZOO_SERVER_ID=$((BASH_REMATCH[2] + 1)); fi
        export ZOO_SERVER_ID
        exec /entrypoint.sh /run.sh"""
    servers = "zk-0:2888:3888::1 zk-1:2888:3888::2"
    words = "srvr, mntr, ruok"
    variables = {"ALLOW_ANONYMOUS_LOGIN": "yes", "ZOO_SERVERS": servers, "ZOO_4LW_COMMANDS_WHITELIST": words, "ZOO_DATA_LOG_DIR": ""}
    first = test.start("zk-0", entrypoint=["bash", "-ec", script], user="1001:1001", read_only=True, volumes=volumes, variables=variables)
    # Kubernetes starts the second one when the first one is alive.
    probe = "/opt/bitnami/scripts/zookeeper/healthcheck.sh"
    first.until("its health check passes", lambda: first.execute(probe).returncode == 0)
    second = test.start("zk-1", entrypoint=["bash", "-ec", script], variables=variables)
    for server in (first, second):
        server.serves()
    answers(first, "/opt/bitnami/zookeeper/bin/zkCli.sh", "-server", "zk-1:2181", "ls", "/", expected="zookeeper")
    assert (volumes["/bitnami/zookeeper"] / "data" / "myid").read_text() == "1\n"


def bitnamis_logins(test: Test) -> None:
    """Only those who log in are served; zkCli.sh does."""
    users = {"ZOO_SERVER_USERS": "ann,bob", "ZOO_SERVER_PASSWORDS": "a,b", "ZOO_CLIENT_USER": "ann", "ZOO_CLIENT_PASSWORD": "a"}
    server = test.start(variables={"ZOO_ENABLE_AUTH": "yes", **users})
    server.serves()
    answers(server, "zkCli.sh", "ls", "/", expected="zookeeper")
    anonymous = server.execute("env", "OSTLER_CLIENT_CONFIGURATION=", "zkCli.sh", "-server", "localhost:2181", "ls", "/")
    assert anonymous.returncode != 0, anonymous.stdout
    owner = server.execute("env", "OSTLER_CLIENT_CONFIGURATION=", "zkCli.sh", "ls", "/")
    assert owner.returncode == 0 and "through the local socket" in owner.stderr, owner.stderr
    secret = test.volume("secret") / "passwords"
    secret.write_text("a,b")
    os.chown(secret, 1001, 0)
    secret.chmod(0o400)
    del users["ZOO_SERVER_PASSWORDS"]
    variables = {"ZOO_ENABLE_AUTH": "yes", "ALLOW_ANONYMOUS_LOGIN": "yes", "ZOO_SERVER_PASSWORDS_FILE": "/run/secrets/passwords", **users}
    mixed = test.start("zoo2", variables=variables, volumes={"/run/secrets": secret.parent})
    mixed.serves()
    anonymous = mixed.execute("env", "OSTLER_CLIENT_CONFIGURATION=", "zkCli.sh", "create", "/x")
    assert anonymous.returncode != 0, anonymous.stdout
    answers(mixed, "zkCli.sh", "create", "/x")
    answers(mixed, "sh", "-c", "echo mntr | nc localhost 2181", expected="zk_server_state")


def bitnamis_certificates(test: Test) -> None:
    """Its chart makes key stores in a container of the same image, and gives them to the server."""
    toolchain.run([toolchain.ostler_binary(), "tls", "create", "zoo1", "--dir", test.directory / "tls"])
    [server_keys] = (test.directory / "tls" / "servers").iterdir()
    secret, stores, client = test.volume("secret"), test.volume("stores"), test.directory / "tls" / "clients" / "client"
    sections = re.findall(r"-----BEGIN (?:.|\n)*?-----END .*\n", (server_keys / "keys.pem").read_text())
    (secret / "tls.crt").write_text("".join(section for section in sections if "CERTIFICATE" in section))
    (secret / "tls.key").write_text("".join(section for section in sections if "KEY" in section))
    shutil.copy(server_keys / "trust.pem", secret / "ca.crt")
    for place in (secret, stores, client):
        toolchain.run(["chown", "-R", "1001:1001", place])
    # As the chart sees them.
    there = "/opt/bitnami/zookeeper/config/certs/client"
    script = f"""
        openssl pkcs12 -export -in /certs/client/tls.crt -passout pass:secret -inkey /certs/client/tls.key -out /tmp/keystore.p12
        keytool -importkeystore -srckeystore /tmp/keystore.p12 -srcstoretype PKCS12 -srcstorepass secret \\
            -deststorepass secret -destkeystore {there}/zookeeper.keystore.jks
        rm /tmp/keystore.p12
        keytool -import -file /certs/client/ca.crt -keystore {there}/zookeeper.truststore.jks -storepass secret -noprompt"""
    volumes = {"/certs/client": secret, there: stores}
    made = test.start("certificates", entrypoint=["/bin/bash", "-ec", script], user="1001:1001", volumes=volumes)
    assert made.ended() == 0, made.output()
    variables = {
        "ZOO_TLS_CLIENT_ENABLE": "true",
        "ZOO_TLS_CLIENT_KEYSTORE_FILE": f"{there}/zookeeper.keystore.jks",
        "ZOO_TLS_CLIENT_KEYSTORE_PASSWORD": "secret",
        "ZOO_TLS_CLIENT_TRUSTSTORE_FILE": f"{there}/zookeeper.truststore.jks",
        "ZOO_TLS_CLIENT_TRUSTSTORE_PASSWORD": "secret",
    }
    server = test.start(user="1001:1001", variables=variables, volumes={there: stores, "/client": client})
    server.serves()
    as_a_client = ("ostler", "status", "--client-configuration", "/client/client.properties")
    answers(server, *as_a_client, "zoo1:3181", expected="standalone")
    # Servers whose lines have no port for plain text.
    keys = f"ssl.keyStore.location={there}/zookeeper.keystore.jks ssl.trustStore.location={there}/zookeeper.truststore.jks"
    secure = {"ZOO_SERVERS": "server.1=zoo1:2888:3888", "ZOO_CFG_EXTRA": f"secureClientPort=2281 {keys}"}
    server.stop()
    alone = test.start(user="1001:1001", variables=secure, volumes={there: stores, "/client": client})
    alone.serves()
    answers(alone, *as_a_client, "zoo1:2281", expected="standalone")
    answers(alone, "zkServer.sh", "status", expected="Mode: standalone")
    assert is_alive(alone, test.image)
    alone.stop()
    # The stores are known only from the flags, which a probe does not have.
    flags = " ".join(f"-Dzookeeper.{setting}" for setting in [*keys.split(), "ssl.clientAuth=none"])
    script = f"""
        printf 'dataDir=/data\\nclientPort=2182\\nsecureClientPort=3181\\n4lw.commands.whitelist=ruok\\n' >/conf/zoo.cfg
        SERVER_JVMFLAGS='{flags}' exec zkServer.sh start-foreground"""
    flagged = test.start(entrypoint=["sh", "-ec", script], user="1001:1001", volumes={there: stores})
    flagged.serves()
    assert is_alive(flagged, test.image)
    answers(flagged, "bash", "-c", "echo ruok | timeout 20 openssl s_client -quiet -crlf -connect localhost:3181 | grep imok")


def a_command_that_writes_its_own_zoo_cfg(test: Test) -> None:
    """As ClickHouse's operator has it in its examples: bash instead of the entrypoint, java.env, a log elsewhere."""
    script = """
        {
            echo clientPort=2181; echo dataDir=/var/lib/zookeeper/data; echo dataLogDir=/var/lib/zookeeper/datalog
            echo 4lw.commands.whitelist=*; echo "server.1=$(hostname -s):2888:3888"
        } > /conf/zoo.cfg &&
        echo 'JVMFLAGS="-Xms128M -XX:+AlwaysPreTouch -Djute.maxbuffer=8388608"' > /conf/java.env &&
        mkdir -pv /var/lib/zookeeper/data /var/lib/zookeeper/datalog && chown -Rv zookeeper /var/lib/zookeeper &&
        echo 1 > /var/lib/zookeeper/data/myid &&
        zkServer.sh start-foreground"""
    server = test.start(entrypoint=["bash", "-x", "-c", script], volumes={"/var/lib/zookeeper": test.volume("data")})
    server.serves()
    answers(server, "curl", "http://localhost:8080/commands/sysp", expected="8388608")


def options_that_the_jvm_splits(test: Test) -> None:
    """Quotes in JAVA_TOOL_OPTIONS, a file of options, and a JAAS file that refers to one of them."""
    script = r"""
        printf 'dataDir=/data\nclientPort=2181\n' >/conf/zoo.cfg
        echo 'Server { M required user_ann="${ann.password}"; };' >'/conf/my jaas.conf'
        echo '-Dann.password="a b" # hers' >/conf/options
        export JAVA_TOOL_OPTIONS='"-Dzookeeper.sessionRequireClientSASLAuth=true" -Djava.security.auth.login.config="/conf/my jaas.conf"'
        JVMFLAGS=@/conf/options exec zkServer.sh start-foreground"""
    server = test.start(entrypoint=["sh", "-ec", script])
    server.serves()
    answers(server, "sh", "-c", "zkCli.sh localhost create /anonymous 2>&1 || true", expected="only clients that have logged in")


def a_start_in_the_background_first(test: Test) -> None:
    """As scripts do that put znodes into a new server before it is reached."""
    script = """
        /docker-entrypoint.sh zkServer.sh start
        until zkServer.sh status; do sleep 0.1; done
        zkCli.sh create /prepared yes && /docker-entrypoint.sh zkServer.sh stop && exec /docker-entrypoint.sh "$@"
        """
    server = test.start(entrypoint=["bash", "-c", script, "-", "zkServer.sh", "start-foreground"])
    server.until("it has begun again", lambda: "ostler serve" in server.execute("sh", "-c", "tr '\\0' ' ' </proc/1/cmdline").stdout)
    server.serves()
    answers(server, "zkCli.sh", "get", "/prepared", expected="yes")


def a_log_on_a_volume_of_its_own(test: Test) -> None:
    """/datalog has the log if it is a volume, and not the one with the data."""
    log = test.volume("log")
    test.start(volumes={"/datalog": log}).serves()
    assert list(log.glob("ostler/*.wal"))
    both = test.volume("both")
    test.start("zoo2", volumes={"/data": both, "/datalog": both}).serves()


def a_volume_of_zookeeper(test: Test) -> None:
    """The first start after the change of the image finds what ZooKeeper has left, and leaves it there."""
    data = test.volume("data")
    shutil.copytree(GOLDEN, data / "version-2")
    server = test.start(volumes={"/data": data})
    server.serves()
    answers(server, "zkCli.sh", "ls", "/", expected="members")
    assert sorted(file.name for file in (data / "version-2").iterdir()) == sorted([FENCE, *(file.name for file in GOLDEN.iterdir())])


def zookeepers_log_in_an_unnamed_volume(test: Test) -> None:
    """Compose hands /datalog on to the new image, and removes it with the next `down`."""
    assert "/datalog" in test.image.config["config"]["Volumes"]
    data, log = test.old_volume("data", "snapshot.0"), test.old_volume("log", "log.*")
    is_refused(test.start(volumes={"/data": data}), "/datalog")
    again = keeps_a_write(test, {"/data": data, "/datalog": log}, {"/data": data})
    answers(again, "zkCli.sh", "ls", "/", expected="members")
    assert (data / "version-2" / FENCE).exists() and (log / "version-2" / FENCE).exists()


def a_volume_at_bitnamis_data_directory(test: Test) -> None:
    """It has the data, old and new, and keeps its owner."""
    old = {"/bitnami/zookeeper/data": test.old_volume("old", "*", owner=1001)}
    server = keeps_a_write(test, old, old)
    answers(server, "zkCli.sh", "ls", "/", expected="members")
    assert {file.stat().st_uid for file in old["/bitnami/zookeeper/data"].rglob("*")} == {1001}
    server.stop()
    empty = {"/bitnami/zookeeper/data": test.volume("empty")}
    keeps_a_write(test, empty, empty)


def volumes_of_other_images(test: Test) -> None:
    """They are named, with or without data, and the remedy in the message works."""
    data, log = "/var/lib/zookeeper/data", "/var/lib/zookeeper/log"
    volumes = {data: test.old_volume("data", "snapshot.*"), log: test.old_volume("log", "log.*")}
    is_refused(test.start(volumes=volumes), f"ZOO_DATA_DIR={data}", f"ZOO_DATA_LOG_DIR={log}")
    is_refused(test.start(volumes={data: test.volume("empty")}), f"{data} would stay empty")
    closed = test.old_volume("closed", "*", owner=1234)
    closed.chmod(0o700)
    is_refused(test.start(volumes={"/srv/zk": closed}), "/srv/zk may have data")
    server = test.start(volumes=volumes, variables={"ZOO_DATA_DIR": data, "ZOO_DATA_LOG_DIR": log})
    server.serves()
    answers(server, "zkCli.sh", "ls", "/", expected="members")


def in_the_place_of_clickhouse_keeper(test: Test) -> None:
    """It is refused until the command in the message has imported Keeper's data."""
    keeper = test.volume("keeper")
    shutil.copytree(GOLDEN.parent.parent / "keeper", keeper / "coordination")
    volumes = {"/var/lib/clickhouse": keeper, "/data": test.volume("data")}
    variables = {"KEEPER_CONFIG": "/etc/clickhouse-keeper/keeper_config.xml"}
    command = "ostler import-zookeeper /var/lib/clickhouse/coordination --into /data"
    is_refused(test.start(volumes=volumes), f"`{command}`")
    is_refused(test.start(variables=variables), "KEEPER_CONFIG", f"`{command}`")
    imported = test.start(command=command.split(), volumes=volumes)
    assert imported.ended() == 0, imported.output()
    server = test.start(volumes=volumes, variables=variables)
    server.serves()
    answers(server, "zkCli.sh", "ls", "/", expected="[a, c, t, zookeeper]")


def a_zoo_cfg_with_a_log_that_no_volume_keeps(test: Test) -> None:
    """As files for the official image have it, with a volume for /data alone."""
    file = test.volume("conf") / "zoo.cfg"
    file.write_text("dataDir=/data\ndataLogDir=/datalog\nclientPort=2181\n")
    volumes = {"/data": test.volume("data"), "/conf/zoo.cfg": file}
    keeps_a_write(test, volumes, volumes)


def three_volumes_of_zookeeper(test: Test) -> None:
    """The same for an ensemble whose servers all have the new image."""
    servers = " ".join(f"server.{n}=zoo{n}:2888:3888;2181" for n in (1, 2, 3))
    ensemble = []
    for n in (1, 2, 3):
        data = test.volume(f"data{n}", 1000)
        shutil.copytree(GOLDEN, data / "version-2")
        (data / "myid").write_text(f"{n}\n")
        ensemble.append(test.start(f"zoo{n}", volumes={"/data": data}, variables={"ZOO_MY_ID": str(n), "ZOO_SERVERS": servers}))
    for server in ensemble:
        server.serves()
        answers(server, "zkCli.sh", "ls", "/", expected="members")


def variables_without_the_entrypoint(test: Test) -> None:
    """As manifests do whose command finds out the number of the server, and leaves the rest to variables."""
    script = "echo $((${HOSTNAME##*-} + 1)) > /data/myid; exec zkServer.sh start-foreground"
    variables = {"HOSTNAME": "zk-0", "ZOO_MY_ID": "zk-0", "ZOO_SERVERS": "server.1=zk-0:2888:3888;2181", "ZOO_TICK_TIME": "1234"}
    server = test.start("zk-0", entrypoint=["bash", "-c", script], variables=variables)
    server.serves()
    answers(server, "cat", "/conf/zoo.cfg", expected="tickTime=1234")


def starts_that_are_refused(test: Test) -> None:
    """Exit status 2, and the message names what is wrong."""
    wrong = test.start(variables={"ZOO_TICK_TIME": "fast", "ZOO_SERVERS": "server.x"})
    assert wrong.ended() == 2 and "ZOO_TICK_TIME" in wrong.output() and "ZOO_SERVERS" in wrong.output(), wrong.output()
    foreign = test.start("zoo2", user="1000:1000", volumes={"/data": test.volume("data")})
    assert foreign.ended() == 2 and "ZOO_DATA_DIR: user 1000 cannot write to /data" in foreign.output(), foreign.output()
    confluent = {"ZOOKEEPER_SERVER_ID": "2", "ZOOKEEPER_SERVERS": "zoo1:2888:3888;zoo2:2888:3888", "KAFKA_OPTS": "-Dzookeeper.snapCount=9"}
    is_refused(test.start("zoo3", variables=confluent), *confluent)


def ostlers_own_commands(test: Test) -> None:
    """As containers of the first release were started."""
    server = test.start(command=["serve", "--data-dir", "/data", "--listen", "*:2181"])
    server.until("it serves", lambda: server.execute("ostler", "status").returncode == 0)
    assert is_alive(server, test.image)
    answers(server, "zkServer.sh", "status", expected="Mode: standalone")
    version = test.start("other", command=["--version"])
    assert version.ended() == 0 and "ostler" in version.output(), version.output()


CASES: list[Callable[[Test], None]] = [
    archive_is_small_and_readable,
    one_server,
    three_servers,
    any_user_with_a_read_only_root,
    the_user_of_the_image,
    root_without_capabilities,
    bitnamis_volumes_and_names,
    bitnamis_logins,
    bitnamis_certificates,
    a_command_that_writes_its_own_zoo_cfg,
    options_that_the_jvm_splits,
    a_start_in_the_background_first,
    a_log_on_a_volume_of_its_own,
    a_volume_of_zookeeper,
    three_volumes_of_zookeeper,
    zookeepers_log_in_an_unnamed_volume,
    a_volume_at_bitnamis_data_directory,
    volumes_of_other_images,
    in_the_place_of_clickhouse_keeper,
    a_zoo_cfg_with_a_log_that_no_volume_keeps,
    variables_without_the_entrypoint,
    starts_that_are_refused,
    ostlers_own_commands,
]
