#!/usr/bin/env python3
"""Tests of the image's scripts, which need no image: python3 packaging/image/self_test.py

They run the entrypoint as a container does, and `ostler` reads the configuration that it makes. OSTLER_BIN names the program; without it
the newest build below target/ is taken.
"""

import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable, Iterator
from pathlib import Path

sys.dont_write_bytecode = True
HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parent.parent
sys.path.insert(0, str(HERE))

import archive  # noqa: E402
import configuration  # noqa: E402
import table  # noqa: E402

SCRIPTS = HERE / "bin"
START = ("sh", "-c", "zkServer.sh start-foreground")
UNNAMED = f"/var/lib/docker/volumes/{64 * 'a'}/_data"
# How editors save a text.
FORMS: list[Callable[[str], bytes]] = [
    lambda text: text.encode(),
    lambda text: text.encode("utf-8-sig"),
    lambda text: text.rstrip("\n").encode(),
    lambda text: text.replace("\n", "\r\n").encode(),
    lambda text: text.replace("\n", "\r").encode(),
    lambda text: f"\ufeff{text}".replace("\n", "\r\n").encode("utf-16-le"),
    lambda text: f"\ufeff{text}".encode("utf-16-be"),
    lambda text: text.encode("utf-16-le"),
    lambda text: text.encode("utf-16-be"),
]


def program():
    """The program under test."""
    if given := os.environ.get("OSTLER_BIN"):
        return Path(given).resolve()
    target = REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target")
    built = [path for profile in ("debug", "release") if (path := target / profile / "ostler").is_file()]
    if not built:
        sys.exit("there is no build of ostler: cargo build, or set OSTLER_BIN")
    return max(built, key=lambda path: path.stat().st_mtime)


class Container(unittest.TestCase):
    """A directory in the place of a container, with all variables that the image sets."""

    def setUp(self):
        self.directory = Path(tempfile.mkdtemp())
        for name in ("bin", "conf", "data", "logs"):
            (self.directory / name).mkdir()
        (self.directory / "bin" / "ostler").symlink_to(program())
        # As root, the entrypoint would give directories of this machine to another user.
        (self.directory / "bin" / "setpriv").symlink_to(shutil.which("false"))
        self.addCleanup(shutil.rmtree, self.directory, ignore_errors=True)
        self.mounts = ["1 0 0:1 / / rw - overlay overlay rw"]
        self.mount("data")

    def mount(self, name, source="/var/lib/docker/volumes/named/_data", kind="ext4"):
        """Makes a directory a mount in the table that the scripts read."""
        (self.directory / name).mkdir(parents=True, exist_ok=True)
        place = str(self.directory / name).replace(" ", "\\040")
        self.mounts.append(f"2 1 8:1 {source} {place} rw shared:1 - {kind} /dev/sda1 rw")
        (self.directory / "mountinfo").write_text("\n".join(self.mounts) + "\n")
        return self.directory / name

    def run_entrypoint(self, *command, **variables):
        environment = {
            "PATH": os.pathsep.join([str(self.directory / "bin"), str(SCRIPTS), os.environ["PATH"]]),
            "ZOO_CONF_DIR": str(self.directory / "conf"),
            "ZOOCFGDIR": "/conf",
            "ZOO_DATA_DIR": str(self.directory / "data"),
            "ZOO_DATA_LOG_DIR": "/datalog",
            "ZOO_LOG_DIR": str(self.directory / "logs"),
            "OSTLER_TEST_MOUNTINFO": str(self.directory / "mountinfo"),
            **variables,
        }
        line = ["sh", SCRIPTS / "docker-entrypoint.sh", *(command or ["true"])]
        return subprocess.run(line, env=environment, capture_output=True, text=True, check=False)

    def settings(self, **variables):
        """The lines of the zoo.cfg that these variables make."""
        done = self.run_entrypoint(**variables)
        self.assertEqual((done.returncode, done.stderr), (0, ""), variables)
        return self.written()

    def written(self):
        text = (self.directory / "conf" / "zoo.cfg").read_text()
        return [line for line in text.splitlines() if not line.startswith("#")]

    def refused(self, *parts, **variables):
        """What the entrypoint says when it starts nothing; all parts must be in it."""
        done = self.run_entrypoint(**variables)
        self.assertEqual(done.returncode, 2, done.stderr)
        for part in parts:
            self.assertIn(part, done.stderr)
        self.assertFalse((self.directory / "conf" / "zoo.cfg").exists())
        self.assertFalse((self.directory / "data" / "myid").exists(), "the number may be one of the mistakes")

    def myid(self):
        return (self.directory / "data" / "myid").read_text().strip()


class OfficialVariables(Container):
    def test_without_variables_it_is_one_server(self):
        lines = self.settings()
        defaults = ["4lw.commands.whitelist=srvr, ruok", "tickTime=2000", "server.1=localhost:2888:3888", "clientPort=2181"]
        self.assertEqual(lines, [f"dataDir={self.directory}/data", *defaults])
        self.assertEqual(self.myid(), "1")

    def test_an_ensemble_as_in_the_documentation_of_the_image(self):
        servers = "server.1=zoo1:2888:3888;2181 server.2=zoo2:2888:3888;2181 server.3=zoo3:2888:3888;2181"
        lines = self.settings(ZOO_MY_ID="2", ZOO_SERVERS=servers)
        self.assertEqual(lines[-4:], [*servers.split(), "electionPortBindRetry=0"])
        self.assertEqual(self.myid(), "2")

    def test_settings_may_rely_on_properties_of_the_jvm(self):
        provider = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
        self.refused("ostler.jaasFile is missing", ZOO_CFG_EXTRA=provider)
        self.refused("JVMFLAGS: ", "maxSessionTimeout", JVMFLAGS="-Dzookeeper.maxSessionTimeout=long")
        self.assertIn(provider, self.settings(ZOO_CFG_EXTRA=provider, JVMFLAGS="-Djava.security.auth.login.config=/conf/jaas.conf"))
        self.assertIn("tickTime=1234", self.settings(ZOO_TICK_TIME="1234", JVMFLAGS="-Dzookeeper.tickTime=fast"))

    def test_servers_without_client_ports_get_the_usual_one(self):
        lines = self.settings(ZOO_MY_ID="1", ZOO_SERVERS="server.1=0.0.0.0:2888:3888 server.2=zoo2:2888:3888")
        self.assertIn("clientPort=2181", lines)

    def test_servers_with_tls_alone_stay_so(self):
        extra = "secureClientPort=2281 ssl.keyStore.location=/k.pem ssl.clientAuth=none"
        lines = self.settings(ZOO_MY_ID="1", ZOO_SERVERS="server.1=a:2888:3888 server.2=b:2888:3888", ZOO_CFG_EXTRA=extra)
        self.assertNotIn("clientPort=2181", lines)
        self.assertIn("secureClientPort=2281", lines)

    def test_each_setting_has_its_variable(self):
        lines = self.settings(
            ZOO_TICK_TIME="1000",
            ZOO_INIT_LIMIT="10",
            ZOO_SYNC_LIMIT="5",
            ZOO_MAX_CLIENT_CNXNS="0",
            ZOO_AUTOPURGE_PURGEINTERVAL="24",
            ZOO_AUTOPURGE_SNAPRETAINCOUNT="5",
            ZOO_STANDALONE_ENABLED="false",
            ZOO_ADMINSERVER_ENABLED="false",
            ZOO_4LW_COMMANDS_WHITELIST="srvr, mntr, ruok",
            ZOO_CFG_EXTRA="metricsProvider.httpPort=7070\n  snapCount=5000",
        )
        for line in (
            "tickTime=1000",
            "initLimit=10",
            "syncLimit=5",
            "maxClientCnxns=0",
            "autopurge.purgeInterval=24",
            "autopurge.snapRetainCount=5",
            "standaloneEnabled=false",
            "admin.enableServer=false",
            "4lw.commands.whitelist=srvr, mntr, ruok",
            "metricsProvider.httpPort=7070",
            "snapCount=5000",
        ):
            self.assertIn(line, lines)
        self.assertEqual(sum(line.startswith("tickTime=") for line in lines), 1)

    def test_what_zoo_cfg_extra_says_wins(self):
        lines = self.settings(ZOO_CFG_EXTRA="clientPort=2182 tickTime=500 4lw.commands.whitelist=*")
        self.assertEqual([line for line in lines if "Port" in line or "tick" in line], ["clientPort=2182", "tickTime=500"])

    def test_a_log_elsewhere(self):
        log = self.mount("log")
        self.assertIn(f"dataLogDir={log}", self.settings(ZOO_DATA_LOG_DIR=str(log)))

    def test_the_default_words_give_way_to_a_list_among_the_flags(self):
        self.assertIn("4lw.commands.whitelist=srvr, ruok, mntr", self.settings(ALLOW_ANONYMOUS_LOGIN="yes"))
        self.assertNotIn("4lw", " ".join(self.settings(JVMFLAGS="-Dzookeeper.4lw.commands.whitelist=*")))

    def test_the_level_of_the_log(self):
        for name, value, level in (
            ("ZOO_LOG_LEVEL", "WARN", "warn"),
            ("ZOO_LOG4J_PROP", "DEBUG,CONSOLE", "debug"),
            ("ZOO_LOG4J_PROP", "ALL", "trace"),
        ):
            self.assertEqual(self.run_entrypoint("printenv", "OSTLER_LOG", **{name: value}).stdout, f"{level}\n")


class BitnamisVariables(Container):
    def test_an_ensemble_with_numbers(self):
        lines = self.settings(ALLOW_ANONYMOUS_LOGIN="yes", ZOO_SERVER_ID="7", ZOO_SERVERS="zk1:2888:3888::5,zk2:2888:3888:observer::7")
        self.assertEqual(lines[-3:-1], ["server.5=zk1:2888:3888;2181", "server.7=zk2:2888:3888:observer;2181"])
        self.assertEqual(self.myid(), "7")

    def test_an_ensemble_without_numbers(self):
        lines = self.settings(ZOO_SERVER_ID="2", ZOO_SERVERS="zk1:2888:3888 zk2:2888:3888;zk3:2888:3888", ZOO_PORT_NUMBER="2191")
        self.assertEqual(lines[-4:-1], [f"server.{n}=zk{n}:2888:3888;2191" for n in (1, 2, 3)])

    def test_names_of_its_own(self):
        lines = self.settings(
            ZOO_AUTOPURGE_INTERVAL="1",
            ZOO_RECONFIG_ENABLED="yes",
            ZOO_ENABLE_ADMIN_SERVER="no",
            ZOO_CFG_globalOutstandingLimit="7",
            ZOO_DATA_LOG_DIR="",
        )
        for line in ("autopurge.purgeInterval=1", "reconfigEnabled=true", "admin.enableServer=false", "globalOutstandingLimit=7"):
            self.assertIn(line, lines)

    def test_metrics(self):
        lines = self.settings(ZOO_ENABLE_PROMETHEUS_METRICS="yes", ZOO_PROMETHEUS_METRICS_PORT_NUMBER="9141")
        self.assertIn("metricsProvider.httpPort=9141", lines)
        self.assertTrue(any(line.endswith("PrometheusMetricsProvider") for line in lines))

    def test_logins(self):
        secret = self.directory / "passwords"
        secret.write_text('one"\\,two\n')
        lines = self.settings(
            ZOO_ENABLE_AUTH="yes",
            ZOO_SERVER_USERS="ann,bob",
            ZOO_SERVER_PASSWORDS_FILE=str(secret),
            ZOO_CLIENT_USER="ann",
            ZOO_CLIENT_PASSWORD='one"\\',
        )
        self.assertIn("sessionRequireClientSASLAuth=true", lines)
        self.assertIn("ostler.rootOwners=ann,bob", lines)
        jaas = (self.directory / "conf" / "made-jaas.conf").read_text()
        self.assertIn('user_ann="one\\"\\\\"\n    user_bob="two";', jaas)
        self.assertIn('username="ann"', (self.directory / "conf" / "made-client-jaas.conf").read_text())

    def test_a_jaas_conf_that_somebody_has_brought_stays(self):
        own = self.directory / "conf" / "jaas.conf"
        own.write_text("Server {};")
        self.settings()
        self.assertEqual(own.read_text(), "Server {};")

    def test_who_allows_anonymous_clients_has_them(self):
        lines = self.settings(ZOO_ENABLE_AUTH="yes", ALLOW_ANONYMOUS_LOGIN="yes", ZOO_SERVER_USERS="ann", ZOO_SERVER_PASSWORDS="a")
        self.assertNotIn("sessionRequireClientSASLAuth=true", lines)

    def test_logins_between_servers(self):
        learner = {"ZOO_QUORUM_LEARNER_USER": "s", "ZOO_QUORUM_LEARNER_PASSWORD": "p"}
        servers = {"ZOO_QUORUM_SERVER_USERS": "s", "ZOO_QUORUM_SERVER_PASSWORDS": "p"}
        self.assertIn("quorum.auth.enableSasl=true", self.settings(ZOO_ENABLE_QUORUM_AUTH="yes", **learner, **servers))
        shutil.rmtree(self.directory / "conf")
        (self.directory / "conf").mkdir()
        (self.directory / "data" / "myid").unlink()
        self.refused("ZOO_QUORUM_SERVER_USERS", ZOO_ENABLE_QUORUM_AUTH="yes", **learner)


class Mistakes(Container):
    def test_all_are_told_at_once_and_by_variable(self):
        self.refused(
            "ZOO_TICK_TIME: tickTime=fast",
            "ZOO_CFG_EXTRA: ssl.frob is refused",
            "ZOO_STANDALONE_ENABLED=maybe",
            ZOO_TICK_TIME="fast",
            ZOO_CFG_EXTRA="snapCount=9 ssl.frob=1",
            ZOO_STANDALONE_ENABLED="maybe",
        )

    def test_contradictions(self):
        self.refused("ZOO_MY_ID=1 and ZOO_SERVER_ID=2", ZOO_MY_ID="1", ZOO_SERVER_ID="2")
        self.refused("ZOO_AUTOPURGE_INTERVAL and ZOO_AUTOPURGE_PURGEINTERVAL", ZOO_AUTOPURGE_INTERVAL="1", ZOO_AUTOPURGE_PURGEINTERVAL="2")
        self.refused("ALLOW_ANONYMOUS_LOGIN=no", "ZOO_ENABLE_AUTH", ALLOW_ANONYMOUS_LOGIN="no")
        self.refused("a password for each name", ZOO_ENABLE_AUTH="yes", ZOO_SERVER_USERS="a,b", ZOO_SERVER_PASSWORDS="one")
        self.refused("ZOO_CLIENT_PASSWORD_FILE and ZOO_CLIENT_PASSWORD", ZOO_CLIENT_PASSWORD="a", ZOO_CLIENT_PASSWORD_FILE="/etc/hostname")

    def test_a_number_that_is_none_or_not_there(self):
        servers = "server.1=a:2888:3888;2181 server.2=b:2888:3888;2181"
        self.refused("ZOO_MY_ID=one", ZOO_MY_ID="one")
        self.refused("this is server 3, which ZOO_SERVERS does not have", ZOO_MY_ID="3", ZOO_SERVERS=servers)

    def test_servers_that_are_none(self):
        self.refused('ZOO_SERVERS: "server.1', ZOO_SERVERS='"server.1=a:2888:3888"')
        self.refused("ZOO_SERVERS: server.1=a;2181: expected", ZOO_SERVERS="a")

    def test_files_that_are_not_there(self):
        self.refused("ZOO_CLIENT_PASSWORD_FILE: /nowhere cannot be read", ZOO_CLIENT_PASSWORD_FILE="/nowhere")

    def test_a_data_directory_that_is_none(self):
        done = self.run_entrypoint(ZOO_DATA_DIR="/proc/data")
        self.assertEqual(done.returncode, 2)
        self.assertIn("ZOO_DATA_DIR: user", done.stderr)


class WhatHasNoEffect(Container):
    def said(self, **variables):
        done = self.run_entrypoint(**variables)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stderr

    def test_unknown_variables_are_named(self):
        self.assertIn("ZOO_TICKTIME has no meaning here", self.said(ZOO_TICKTIME="1"))

    def test_those_that_kubernetes_makes_of_a_service_named_zoo_are_not(self):
        self.assertEqual(self.said(ZOO_PORT="tcp://10.0.0.1:2181", ZOO_SERVICE_HOST="10.0.0.1", ZOO_PORT_2181_TCP_ADDR="10.0.0.1"), "")

    def test_what_cannot_be_honoured_says_why(self):
        self.assertIn("there is no JVM", self.said(ZOO_HEAP_SIZE="1024"))
        self.assertIn("ZOO_TLS_PORT_NUMBER has no effect without ZOO_TLS_CLIENT_ENABLE=yes", self.said(ZOO_TLS_PORT_NUMBER="3181"))
        self.assertIn("to no file", self.said(ZOO_LOG4J_PROP="INFO,ROLLINGFILE"))

    def test_a_missing_number_is_told(self):
        self.assertIn("this is server 1 of 2", self.said(ZOO_SERVERS="a:2888:3888,b:2888:3888"))

    def test_a_file_myid_wins(self):
        (self.directory / "data" / "myid").write_text("3\n")
        self.assertIn("ZOO_MY_ID=2 has no effect", self.said(ZOO_MY_ID="2"))
        self.assertEqual(self.myid(), "3")

    def test_a_zoo_cfg_wins(self):
        own = self.directory / "conf" / "zoo.cfg"
        own.write_text("dataDir=/data\nclientPort=2181\n")
        self.assertIn("zoo.cfg decides. Without effect: ZOO_TICK_TIME", self.said(ZOO_TICK_TIME="1"))
        self.assertEqual(own.read_text(), "dataDir=/data\nclientPort=2181\n")


class LaterStarts(Container):
    def test_changed_variables_count(self):
        self.settings(ZOO_TICK_TIME="1000")
        self.assertIn("tickTime=3000", self.settings(ZOO_TICK_TIME="3000"))

    def test_a_file_that_was_changed_meanwhile_stays(self):
        self.settings(ZOO_TICK_TIME="1000")
        file = self.directory / "conf" / "zoo.cfg"
        file.write_text(file.read_text().replace("tickTime=1000", "tickTime=1500"))
        self.run_entrypoint(ZOO_TICK_TIME="3000")
        self.assertIn("tickTime=1500", self.written())


class Starts(Container):
    """What zkServer.sh gives to `ostler`: a program in its place shows the flags, the file and the options."""

    def setUp(self):
        super().setUp()
        (self.directory / "bin" / "ostler").unlink()
        real = f'case $* in *--print-config) exec {program()} "$@" ;; esac'
        flags = 'set -f; for flag in $OSTLER_SERVER_JVMFLAGS; do echo "$flag"; done'
        (self.directory / "bin" / "ostler").write_text(f'#!/bin/sh\n{real}\n{flags}\ncat "$2"\nshift 2\necho "options: $*"\n')
        (self.directory / "bin" / "ostler").chmod(0o755)

    def served(self, *command, **variables):
        done = self.run_entrypoint(*(command or START), **variables)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout.splitlines(), done.stderr

    def not_served(self, *parts, **variables):
        done = self.run_entrypoint(*START, **variables)
        self.assertEqual((done.returncode, done.stdout), (2, ""), done.stderr)
        for part in parts:
            self.assertIn(part, done.stderr)

    def files(self, *names):
        for name in names:
            (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / name).write_text("1\n")


class Volumes(Starts):
    def test_data_in_any_other_volume_is_named(self):
        self.mount("some where")
        for file in ("version-2/snapshot.0", "a/b/c/version-2/snapshot.1f.gz", "old/ostler/identity"):
            self.files(f"some where/{file}")
            place = (self.directory / "some where" / file).parent.parent
            self.not_served(f"ZOO_DATA_DIR={place} ")
            self.served(ZOO_IGNORE=f"/other, {place}")
            (self.directory / "some where" / file).unlink()

    def test_data_below_the_data_directory_is_named(self):
        self.files("data/zookeeper/version-2/snapshot.0")
        self.not_served(f"ZOO_DATA_DIR={self.directory}/data/zookeeper ")

    def test_fenced_files_are_left_to_the_server(self) -> None:
        self.files("data/version-2/snapshot.0", "data/version-2/log.7fffffffffffffff")
        lines, _ = self.served()
        self.assertIn("options: --take-over-zookeeper", lines)

    def test_a_snapshot_needs_its_log(self):
        self.files("data/version-2/snapshot.0")
        self.not_served("/datalog")
        log = self.mount("log", UNNAMED)
        self.files("log/version-2/log.1")
        self.not_served(f"ZOO_DATA_LOG_DIR={log} ")
        lines, _ = self.served(ZOO_DATA_LOG_DIR=str(log))
        self.assertIn(f"options: --take-over-zookeeper --take-over-log-dir {log}", lines)
        self.assertNotIn(f"dataLogDir={log}", lines)

    def test_a_copy_beside_complete_data_is_only_mentioned(self):
        copy = self.mount("copy")
        self.files(*(f"{place}/version-2/{name}" for place in ("data", "copy") for name in ("snapshot.0", "log.1")))
        self.assertIn(f"{copy} has other data", self.served()[1])
        self.files("copy/version-2/log.9")
        self.not_served(f"{copy} has data that would not be read")

    def test_servers_may_share_a_volume(self):
        self.files("data/1/myid", "data/1/version-2/snapshot.0", "data/1-log/version-2/log.1")
        self.served(ZOO_MY_ID="2", ZOO_DATA_DIR=f"{self.directory}/data/2")

    def test_an_empty_volume_beside_data_that_does_not_last_is_named(self):
        volume = self.mount("var/lib/zookeeper")
        self.assertEqual(self.served()[1], "")
        for source, kind in ((UNNAMED, "ext4"), ("/", "tmpfs"), ("/pods/1/volumes/kubernetes.io~empty-dir/data", "xfs")):
            self.mount("data", source, kind)
            self.not_served(f"the volume {volume} would stay empty")
        self.mount("data", "/of/an/unknown/runtime")
        self.served()
        self.files("data/.unnamed-volume")
        self.not_served(f"the volume {volume} would stay empty")
        self.files("data/ostler/identity")
        self.assertIn("no named volume keeps", self.served()[1])

    def test_the_log_of_a_mounted_configuration_lasts_as_long_as_the_data(self):
        data, log = self.directory / "data", self.directory / "log"
        (self.directory / "conf" / "zoo.cfg").write_text(f"dataDir={data}\ndataLogDir={log}\nclientPort=2181\n")
        self.assertIn(f"options: --data-log-dir {data}", self.served()[0])
        self.mount("log")
        self.assertIn("options: ", self.served()[0])
        self.files("data/ostler/1.wal")
        self.assertIn(f"options: --data-log-dir {data}", self.served()[0])

    def test_a_configuration_at_the_path_of_another_image_is_named(self):
        self.mount("etc/kafka")
        self.files("etc/kafka/zookeeper.properties")
        self.not_served("etc/kafka/zookeeper.properties would not be read")


class OtherImages(Starts):
    def test_their_variables_are_refused_by_name(self):
        variables = {
            "ZOOKEEPER_SERVER_ID": "2",
            "ZOOKEEPER_CLIENT_PORT": "2182",
            "ZOOKEEPER_SERVERS": "zoo1:2888:3888;zoo2:2888:3888",
            "ZOOKEEPER_SECURE_CLIENT_PORT": "2281",
            "ZOOKEEPER_SSL_KEYSTORE_PASSWORD": "secret",
            "ZK_REPLICAS": "3",
            "KAFKA_OPTS": "-Xmx1g -Dzookeeper.4lw.commands.whitelist=*",
        }
        self.not_served(*(f"{name} configures another image" for name in variables), **variables)
        self.served(ZOO_IGNORE=",".join(variables), **variables)

    def test_a_restriction_in_their_options_is_refused_unless_it_is_ignored(self):
        logins = {"EXTRA_ARGS": "-Xmx1g\n-Djava.security.auth.login.config=/jaas.conf"}
        self.files("data/ostler/identity")
        self.not_served("EXTRA_ARGS sets java.security.auth.login.config", **logins)
        self.served(ZOO_IGNORE="EXTRA_ARGS", **logins)

    def test_those_that_ask_for_what_is_the_case_are_accepted(self):
        self.served(ZOOKEEPER_CLIENT_PORT="2181", ZOOKEEPER_TICK_TIME="2000", ZOOKEEPER_SERVER_ID="1", KAFKA_HEAP_OPTS="-Xmx1g")

    def test_redundant_ones_are_accepted(self):
        words = {"ZOO_4LW_COMMANDS_WHITELIST": "*", "JAVA_OPTS": "-Dzookeeper.4lw.commands.whitelist=*"}
        self.served(ZOO_MY_ID="1", ZOOKEEPER_ID="1", ZOOKEEPER_PORT_NUMBER="2181", ZOOKEEPER_IMAGE="zookeeper:3.9", **words)

    def test_a_server_that_has_run_before_only_names_them(self):
        self.files("data/ostler/identity")
        self.assertIn("ZOOKEEPER_SERVERS configures another image", self.served(ZOOKEEPER_SERVERS="a:1:2;b:1:2")[1])

    def test_those_of_kubernetes_are_accepted(self):
        links = {
            "ZOOKEEPER_PORT": "tcp://10.0.0.1:2181",
            "ZOOKEEPER_CLIENT_PORT": "tcp://10.0.0.2:2181",
            "ZOOKEEPER_PORT_2181_TCP_PORT": "2181",
            "ZOOKEEPER_SERVICE_HOST": "10.0.0.1",
            "ZK_CS_SERVICE_PORT_CLIENT": "2181",
        }
        self.assertEqual(self.served(**links)[1], "")

    def test_options_that_every_jvm_reads_are_settings(self):
        self.assertIn("-Dzookeeper.snapCount=9", self.served(JAVA_TOOL_OPTIONS="-Dzookeeper.snapCount=9")[0])


class InThePlaceOfKeeper(Starts):
    def test_its_variable_is_refused(self) -> None:
        keeper = {"KEEPER_CONFIG": "/etc/clickhouse-keeper/keeper_config.xml"}
        self.not_served("KEEPER_CONFIG configures", "ostler import-zookeeper", **keeper)
        self.served(ZOO_IGNORE="KEEPER_CONFIG", **keeper)

    def test_its_files_are_refused_in_each_layout(self) -> None:
        volume = self.mount("click house")
        for file, named in (
            ("coordination/state", "coordination"),
            ("keeper/coordination/snapshots/other", "keeper/coordination"),
            ("logs/changelog_1_100000.bin", ""),
            ("a/snapshots/snapshot_50.bin.zstd", "a"),
            ("keeper_config.xml", "keeper_config.xml"),
        ):
            self.files(f"click house/{file}")
            self.not_served(f"{volume / named} is a ", "ostler import-zookeeper")
            self.served(ZOO_IGNORE=str(volume / named))
            shutil.rmtree(volume)
            volume.mkdir()

    def test_its_files_in_the_data_directory_are_refused(self) -> None:
        self.files("data/coordination/log/changelog_1_100000.bin")
        self.not_served(f"import-zookeeper {self.directory}/data/coordination --into {self.directory}/data`")

    def test_similar_names_are_accepted(self) -> None:
        self.mount("source")
        self.files("source/app/coordination/lock.py", "source/snapshot_1.bin", "source/changelog_en.bin")
        self.assertEqual(self.served()[1], "")

    def test_data_of_zookeeper_is_still_taken_over(self) -> None:
        self.files("data/coordination/state", "data/version-2/snapshot.0", "data/version-2/log.1")
        self.assertIn("options: --take-over-zookeeper", self.served()[0])

    def test_the_command_of_the_refusal_ends_it(self) -> None:
        shutil.copytree(REPOSITORY / "crates/zkfiles/tests/golden/keeper", self.mount("clickhouse") / "coordination")
        [command] = re.findall("`ostler (.*)`", self.run_entrypoint(*START).stderr)
        subprocess.run([program(), *command.split()], capture_output=True, check=True)
        self.assertEqual(self.served(KEEPER_CONFIG="/etc/clickhouse-keeper/keeper_config.xml")[1], "")


class WhatIsServed(Starts):
    def test_properties_are_settings(self):
        flags = "-Xmx512m -Dzookeeper.extendedTypesEnabled=true -Djute.maxbuffer=0x3fffff -Dlog4j.foo=1"
        lines, _ = self.served(SERVER_JVMFLAGS="-Dzookeeper.snapCount=77", JVMFLAGS=flags, ZOO_DATADIR_AUTOCREATE_DISABLE="1")
        self.assertEqual(lines[:6], ["-Dzookeeper.datadir.autocreate=false", "-Dzookeeper.snapCount=77", *flags.split()])
        self.assertEqual(os.listdir(self.directory / "conf"), ["zoo.cfg"])

    def test_an_edit_of_the_file_for_a_read_only_root_is_saved(self) -> None:
        (self.directory / "conf").rmdir()
        self.served()
        file = self.directory / "data" / "conf" / "zoo.cfg"
        file.write_text(edited := file.read_text() + "maxCnxns=9\n")
        self.assertIn("zoo.cfg.edited", self.served()[1])
        self.assertEqual(file.with_name("zoo.cfg.edited").read_text(), edited)

    def test_data_of_zookeeper_is_taken_over(self):
        start = ("sh", "-c", "zkServer.sh start-foreground")
        self.assertIn("options: ", self.served(*start)[0])
        (self.directory / "data" / "version-2").mkdir()
        self.assertIn("options: --take-over-zookeeper", self.served(*start)[0])
        self.assertIn("options: ", self.served(*start, ZOO_CFG_takeOverZooKeeper="false")[0])
        self.assertIn("options: ", self.served(*start, JVMFLAGS="-DtakeOverZooKeeper=false")[0])

    def test_settings_that_zookeeper_ignored_stop_a_takeover_and_are_logged_otherwise(self):
        def served(**variables):
            flags = [line for line in self.served(**variables)[0] if line.startswith("-D")]
            return [program(), "serve", self.directory / "conf" / "zoo.cfg", *flags, "--take-over-zookeeper"]

        def notes(**variables):
            command = [*served(**variables), "--settings-only", "--print-config"]
            return subprocess.run(command, capture_output=True, text=True, check=True).stdout

        self.assertNotIn("ZooKeeper ignores", notes(JVMFLAGS="-Dzookeeper.skipACL=yes -Djute.maxbuffer=65536"))
        self.assertIn("ZooKeeper ignores -DskipACL=yes", notes(JVMFLAGS="-DskipACL=yes"))
        self.files("data/version-2/snapshot.0", "data/version-2/log.1")
        for variables in ({"JVMFLAGS": "-DskipACL=yes"}, {"ZOO_CFG_EXTRA": "zookeeper.skipACL=yes"}, {"ZOO_CFG_jute_maxbuffer": "65536"}):
            done = subprocess.run(served(**variables), capture_output=True, text=True, check=False, timeout=60)
            self.assertEqual(done.returncode, 2, done.stderr)
            self.assertIn("was not taken over", done.stderr)

    def test_variables_count_at_each_start_without_the_entrypoint_too(self):
        later = "ZOO_TICK_TIME=3000 made_by_entrypoint= exec zkServer.sh start-foreground"
        self.assertIn("tickTime=3000", self.served("sh", "-c", later, ZOO_TICK_TIME="1000")[0])

    def test_those_in_java_env_too(self):
        (self.directory / "conf" / "java.env").write_text('JVMFLAGS="-Xms128M -Djute.maxbuffer=8388608"\n')
        lines, _ = self.served("sh", "-c", "zkServer.sh start-foreground")
        self.assertIn("-Djute.maxbuffer=8388608", lines)

    def test_a_chart_that_starts_java(self):
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        line = f'java -cp "/a/*:/b" -Xmx2G -Dzookeeper.snapCount=5 {main} {self.directory}/conf/zoo.cfg'
        lines, _ = self.served("sh", "-c", line)
        self.assertIn("-Dzookeeper.snapCount=5", lines)
        self.assertIn("clientPort=2181", lines)


class Encodings(Starts):
    """Each file is read like the clean one, however an editor has saved it."""

    def saved(self, name: str, text: str) -> Iterator[Path]:
        """The file in each form."""
        file = self.directory / name
        for save in FORMS:
            file.write_bytes(save(text))
            yield file

    def test_a_configuration_that_forbids_a_takeover(self) -> None:
        self.files("data/version-2/snapshot.0", "data/version-2/log.1")
        for _ in self.saved("conf/zoo.cfg", f"takeOverZooKeeper=false\ndataDir={self.directory}/data\nclientPort=2181\nsnapCount=9\n"):
            done = self.run_entrypoint("sh", "-c", "zkServer.sh start-foreground | tail -c 10", KAFKA_OPTS="-Dzookeeper.snapCount=9")
            self.assertEqual((done.stdout, done.stderr), ("options: \n", ""))

    def test_files_with_flags(self) -> None:
        for name in ("java.env", "zookeeper-env.sh"):
            for _ in self.saved(f"conf/{name}", 'WORDS=mntr\nJVMFLAGS="-Dzookeeper.4lw.commands.whitelist=$WORDS"\nreturn\n'):
                self.assertEqual([line for line in self.served()[0] if "4lw" in line], ["-Dzookeeper.4lw.commands.whitelist=mntr"])
            (self.directory / "conf" / name).unlink()

    def test_passwords(self) -> None:
        for file in self.saved("passwords", "sé€😀,two\n"):
            self.settings(ZOO_ENABLE_AUTH="yes", ZOO_SERVER_USERS="ann,bob", ZOO_SERVER_PASSWORDS_FILE=str(file))
            self.assertIn('user_ann="sé€😀"\n    user_bob="two";'.encode(), (self.directory / "conf" / "made-jaas.conf").read_bytes())

    def test_myid(self) -> None:
        for _ in self.saved("data/myid", "2\n"):
            self.assertEqual(self.served(ZOO_MY_ID="2", ZOO_SERVERS="a:2888:3888,b:2888:3888", ZOOKEEPER_SERVER_ID="2")[1], "")

    def test_certificates_are_joined_line_by_line(self) -> None:
        pem = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
        store = self.directory / "store"
        for file in self.saved("pem", pem):
            self.served("sh", "-c", f"openssl pkcs12 -export -in {file} -inkey {file} -out {store}")
            self.assertEqual(store.read_bytes(), 2 * pem.encode())
            shutil.copy(file, store)
            self.served("sh", "-c", f"keytool -import -file {file} -keystore {store}")
            self.assertEqual(store.read_bytes(), 2 * pem.encode())

    def test_a_binary_certificate_is_not_text(self) -> None:
        file, store = self.directory / "der", self.directory / "store"
        file.write_bytes(b"0\x82\r\n\0")
        self.served("sh", "-c", f"keytool -import -file {file} -keystore {store}")
        self.assertEqual(store.read_bytes(), file.read_bytes())


class OnAHost(unittest.TestCase):
    """The scripts as the archive has them, with real servers. compat/packages tests the archive and the packages themselves."""

    def setUp(self) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="a host ")).resolve()
        self.addCleanup(shutil.rmtree, self.directory)
        self.home = self.directory / "release"
        (self.home / "bin").mkdir(parents=True)
        for script in (*(SCRIPTS / name for name in ("zkServer.sh", "zkCli.sh", "zkCommon.sh")), HERE.parent / "packages" / "zkEnv.sh"):
            shutil.copy(script, self.home / "bin")
        (self.home / "bin" / "ostler").symlink_to(program())
        self.script = self.home / "bin" / "zkServer.sh"
        self.config = self.home / "conf" / "zoo.cfg"
        self.port = self.configure(self.config, "data")
        self.pid_file = self.directory / "data" / "zookeeper_server.pid"
        self.addCleanup(self.end_servers)

    def configure(self, file: Path, data: str) -> int:
        """Writes a configuration, and returns its port."""
        with socket.create_server(("127.0.0.1", 0)) as listener:
            port: int = listener.getsockname()[1]
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"dataDir={self.directory / data}\nclientPortAddress=127.0.0.1\nclientPort={port}\nadmin.enableServer=false\n")
        return port

    def end_servers(self) -> None:
        for file in self.directory.rglob("*.pid"):
            self.call("stop", ZOOPIDFILE=str(file))

    def run_script(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        environment = {"PATH": os.defpath, "USER": "zk", **variables}
        line = [str(self.script), *arguments]
        return subprocess.run(line, env=environment, cwd=self.directory, capture_output=True, text=True, check=False, timeout=120)

    def call(self, *arguments: str, status: int = 0, **variables: str) -> str:
        """The output of a call with this exit status."""
        done = self.run_script(*arguments, **variables)
        self.assertEqual(done.returncode, status, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def wait_until_it_serves(self, *arguments: str, **variables: str) -> None:
        deadline = time.monotonic() + 60
        while (done := self.run_script(*(arguments or ["status"]), **variables)).returncode != 0:
            self.assertLess(time.monotonic(), deadline, done.stderr)
        self.assertEqual(done.stdout, "Mode: standalone\n")

    def shell(self, *command: str, **variables: str) -> str:
        line = [str(self.home / "bin" / "zkCli.sh"), "--config", str(self.config.parent), "-server", f"127.0.0.1:{self.port}", *command]
        environment = {"PATH": os.defpath, **variables}
        return subprocess.run(line, env=environment, cwd=self.directory, capture_output=True, text=True, check=True, timeout=60).stdout

    def other_process(self, *arguments: str) -> subprocess.Popen[bytes]:
        """A process with these arguments, whose id is in the pid file."""
        process = subprocess.Popen(["sh", "-c", "read -r line", *arguments], stdin=subprocess.PIPE)
        self.addCleanup(process.communicate)
        self.pid_file.parent.mkdir(exist_ok=True)
        self.pid_file.write_text(str(process.pid))
        return process

    def test_a_forking_unit(self) -> None:
        self.assertIn("It is probably not running", self.call("status", status=1))
        self.assertEqual(self.call("start"), "Starting zookeeper ... STARTED\n")
        self.wait_until_it_serves()
        first = self.pid_file.read_text()
        self.assertEqual(Path("/proc", first, "exe").resolve(), program())
        self.assertTrue((self.home / "logs" / f"zookeeper-zk-server-{os.uname().nodename}.out").read_text())
        self.assertEqual(self.call("start", status=1), f"Starting zookeeper ... already running as process {first}.\n")
        self.shell("create", "/kept", "yes")

        self.call("restart")
        self.wait_until_it_serves()
        self.assertNotEqual(self.pid_file.read_text(), first)
        self.assertEqual(self.shell("get", "/kept"), "yes\n")

        self.config.write_text(self.config.read_text() + "tickTime=invalid\n")
        self.assertEqual(self.call("stop"), "Stopping zookeeper ... STOPPED\n")
        self.assertFalse(self.pid_file.exists())
        self.assertIn("no zookeeper to stop", self.call("stop"))

    def test_a_simple_unit_takes_over_zookeepers_data(self) -> None:
        shutil.copytree(REPOSITORY / "crates/zkfiles/tests/golden/stopped/version-2", self.directory / "data" / "version-2")
        with subprocess.Popen(
            [self.script, "start-foreground", self.config], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        ) as server:
            try:
                self.wait_until_it_serves()
                self.assertEqual(Path("/proc", str(server.pid), "exe").resolve(), program())
                self.assertEqual(self.shell("get", "/later"), "l\n")
            finally:
                server.terminate()
        self.assertEqual(server.returncode, 0)

    def test_the_environment_files_are_for_bash_and_name_the_other_files(self) -> None:
        other = self.directory / "other conf"
        self.configure(other / "my.cfg", "data")
        (self.config.parent / "zookeeper-env.sh").write_text(f'ZOOCFGDIR="{other}"\nZOOCFG=my.cfg\nZOOPIDFILE="$ZOOBINDIR/../run/zk.pid"\n')
        flags = 'flags=(-Xmx1g -Dzookeeper.snapCount=77)\nSERVER_JVMFLAGS+=" ${flags[*]}"\n'
        (other / "java.env").write_text(f'{flags}[[ -n $UNSET ]] || ZOO_LOG_DIR="{self.directory}/log"\n')
        self.call("start", JVMFLAGS="-Dzookeeper.maxCnxn=9")
        self.wait_until_it_serves()
        arguments = Path("/proc", (self.home / "run" / "zk.pid").read_text(), "cmdline").read_text().split("\0")
        self.assertEqual(arguments[1:], ["serve", str(other / "my.cfg"), ""])
        [log] = (self.directory / "log").iterdir()
        self.assertIn("there is no JVM: -Xmx1g", log.read_text())
        self.assertIn("did you mean maxCnxns?", log.read_text())
        self.assertIn("STOPPED", self.call("stop"))

    def test_servers_that_share_the_scripts_are_independent(self) -> None:
        self.configure(self.config.with_name("second.cfg"), "second")
        self.call("start", JVMFLAGS="-Dzookeeper.snapCount=77")
        self.call("status", "second.cfg", status=1)
        # The id of the first server, as after a reboot.
        (self.directory / "second").mkdir()
        shutil.copy(self.pid_file, self.directory / "second")
        self.call("start", "second.cfg", JVMFLAGS="-Dzookeeper.snapCount=88")
        self.wait_until_it_serves("status", "second.cfg")
        self.assertIn("STOPPED", self.call("stop", "release/conf/second.cfg"))
        self.call("status", "second.cfg", status=1)
        self.wait_until_it_serves()

    def test_each_way_to_the_configuration(self) -> None:
        elsewhere = self.directory / "zookeeper" / "conf" / "zoo.cfg"
        port = self.configure(elsewhere, "data")
        self.assertIn(f":{port} ", self.call("--config", "zookeeper/conf", "status", status=1, ZOOCFGDIR="/nowhere"))
        self.assertIn(f":{port} ", self.call("status", status=1, ZOOCFGDIR=str(elsewhere.parent)))
        self.assertIn(f":{port} ", self.call("status", str(elsewhere), status=1, ZOOCFG="other.cfg"))
        (self.directory / "path").mkdir()
        for link, target, script, expected in (
            ("current", "release", "current/bin/zkServer.sh", self.port),
            ("path/zk", "release/bin/zkServer.sh", "path/zk", self.port),
            ("zookeeper/bin", "release/bin", "zookeeper/bin/zkServer.sh", port),
        ):
            (self.directory / link).symlink_to(self.directory / target)
            self.script = self.directory / script
            self.assertIn(f":{expected} ", self.call("status", status=1))

    def test_a_failed_start_gives_the_cause(self) -> None:
        def fails(cause: str, **variables: str) -> None:
            output = self.call("start", status=1, **variables)
            self.assertIn("FAILED TO START", output)
            self.assertIn(cause, output)
            self.assertFalse(self.pid_file.exists())

        fails("there is no dataDir", ZOO_DATADIR_AUTOCREATE_DISABLE="1")
        self.pid_file.parent.mkdir()
        fails("mount the volume", ZOO_DATADIR_AUTOCREATE_DISABLE="1")
        fails("there is no", ZOOCFG="missing.cfg")
        fails("maxSessionTimeout", JVMFLAGS="-Dzookeeper.maxSessionTimeout=long")
        fails("Set ZOO_LOG_DIR", ZOO_LOG_DIR="/dev/null/logs")
        fails("Set ZOOPIDFILE", ZOOPIDFILE="/dev/null/pid")
        with socket.create_server(("127.0.0.1", self.port)):
            fails(str(self.port))
        self.config.write_text("clientPort=2181\n")
        fails("dataDir")
        self.call("start-foreground", status=2)

    def test_a_reused_process_id_is_left_alone(self) -> None:
        process = self.other_process()
        self.assertIn("no zookeeper to stop", self.call("stop"))
        self.assertIsNone(process.poll())

    def test_a_zookeeper_from_before_the_replacement_is_stopped_first(self) -> None:
        process = self.other_process("org.apache.zookeeper.server.quorum.QuorumPeerMain")
        for command in ("start", "start-foreground"):
            self.assertIn("already running", self.call(command, status=1))
        self.assertIn("STOPPED", self.call("stop"))
        self.assertEqual(process.poll(), -signal.SIGTERM)

    def test_the_version_needs_no_configuration(self) -> None:
        self.config.unlink()
        self.assertRegex(self.call("version"), r"^ostler \d")
        self.assertIn("start-foreground", self.call("frob", status=2))

    def test_tls_and_logins_that_only_the_flags_configure(self) -> None:
        create = [str(program()), "tls", "create", "127.0.0.1", "--client", "app", "--dir", "tls"]
        subprocess.run(create, cwd=self.directory, capture_output=True, check=True)
        stores = "-Dzookeeper.ssl.keyStore.location=tls/{0}/keys.pem -Dzookeeper.ssl.trustStore.location=tls/{0}/trust.pem"
        (self.directory / "jaas").write_text(
            'Server { DigestLoginModule required user_app="pw"; }; Client { DigestLoginModule required username="app" password="pw"; };'
        )
        (self.config.parent / "java.env").write_text("JVMFLAGS=-Djava.security.auth.login.config=jaas\n")
        self.config.write_text(self.config.read_text().replace("clientPort", "secureClientPort") + "sessionRequireClientSASLAuth=true\n")
        self.call("start", SERVER_JVMFLAGS=stores.format("servers/127.0.0.1"))
        self.wait_until_it_serves()

        client = f"-Dzookeeper.client.secure=true {stores.format('clients/app')}"
        self.assertIn("sasl: app", self.shell("whoami", CLIENT_JVMFLAGS=client))
        (self.directory / "data" / f"ostler-{self.port}.sock").unlink()
        self.assertIn("CLIENT_JVMFLAGS", self.call("status", status=1))
        self.wait_until_it_serves(CLIENT_JVMFLAGS=client)


class Names(unittest.TestCase):
    def test_only_short_names_get_a_registry(self):
        for tag, name in (
            ("ostler:1", "docker.io/library/ostler:1"),
            ("team/ostler:1", "docker.io/team/ostler:1"),
            ("docker.io/ostler:1", "docker.io/library/ostler:1"),
            ("registry.example/ostler:1", "registry.example/ostler:1"),
            ("localhost/ostler:1", "localhost/ostler:1"),
            ("host:5000/team/ostler", "host:5000/team/ostler:latest"),
        ):
            self.assertEqual(archive.full_name(tag), name)


class Documentation(unittest.TestCase):
    def test_the_page_has_the_table(self):
        page = REPOSITORY / "docs" / "reference" / "container.md"
        text = page.read_text()
        expected = table.replaced_in(text)
        if text != expected and os.environ.get("UPDATE_DOCS"):
            page.write_text(expected)
        elif text != expected:
            self.fail("docs/reference/container.md is behind the table of variables: UPDATE_DOCS=1 packaging/image/self_test.py")

    def test_the_configuration_is_that_of_the_dockerfile(self):
        settings = configuration.of_dockerfile((REPOSITORY / "packaging" / "Dockerfile").read_text())
        self.assertEqual(settings["Entrypoint"] + settings["Cmd"], ["/docker-entrypoint.sh", "zkServer.sh", "start-foreground"])
        self.assertIn("ZOO_DATA_DIR=/data", settings["Env"])
        self.assertEqual(set(settings["ExposedPorts"]), {f"{port}/tcp" for port in (2181, 2888, 3888, 8080)})
        self.assertEqual(settings["Healthcheck"]["Interval"], 10_000_000_000)


if __name__ == "__main__":
    unittest.main()
