"""cases.py PACKAGES DEBIAN_PACKAGES ROOM CONTROL_GROUP...: runs each case in a new container, within the namespaces of `suite.py`."""

from __future__ import annotations

import functools
import os
import sys
from fnmatch import fnmatch
from pathlib import Path
from typing import TYPE_CHECKING

from drop_ins import DropIns
from inside import CONFIGURATION, DATA, PACKAGES, SERVER, report, shell  # type: ignore[import-not-found]
from nspawn import Container, booted
from pages import Manual, fill  # type: ignore[import-not-found]
from toolchain import REPOSITORY

if TYPE_CHECKING:
    from collections.abc import Callable

MANUAL = Manual(REPOSITORY / "docs" / "manual")
DROP_INS = DropIns(REPOSITORY)
SHELL = f"ostler shell {SERVER}"
PROXY_VARIABLES = "/etc/ostler/proxy.env"
# The address of the server while the proxy has the usual one.
UPSTREAM = "127.0.0.1:2182"
STORE_SETTING = MANUAL.blocks("backup", "Schedule backups")[0].text()
STORE = Path(STORE_SETTING.strip().partition("=")[2])
MOUNT_SHARE = f"mount --bind /srv/share {STORE.parent}"
# A FUSE mount without a daemon. Access to it blocks while descriptor 3 is open, and fails afterwards.
MOUNT_DEAD_SHARE = f"exec 3<>/dev/fuse; mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0,allow_other none {STORE.parent}"


def server_starts_stops_and_returns_after_a_boot(host: Container) -> None:
    host.verify("ostler")
    host.run(f"{SHELL} create /kept yes; systemctl stop ostler")
    host.wait_for_state("ostler", ActiveState="inactive", Result="success", ExecMainStatus=0)
    # Unlike a client, this does not retry.
    assert "Mode: standalone" in host.run("systemctl start ostler; exec 3<>/dev/tcp/127.0.0.1/2181; echo srvr >&3; head -n 8 <&3")
    assert host.show("ostler", "StatusText") == "serving (standalone)"
    host.reboot()
    check_kept(host)


def server_completes_its_start_without_a_quorum(host: Container) -> None:
    host.configure("".join(f"server.{number}=127.0.0.{number}:2888:3888\n" for number in (1, 2, 3)))
    host.run(f"echo 1 >{DATA}/myid; systemctl restart ostler")
    status = host.show("ostler", "StatusText")
    assert status and not status.startswith("serving"), status


def server_is_restarted_after_every_crash(host: Container) -> None:
    host.run(f"{SHELL} create /kept yes")
    crash_repeatedly(host, "ostler")
    check_kept(host)


def server_is_restarted_by_the_watchdog(host: Container) -> None:
    host.run(f"{SHELL} create /kept yes")
    freeze(host, "ostler")
    check_kept(host)


def server_stays_down_after_a_configuration_error(host: Container) -> None:
    host.configure("tickTime=soon\n")
    check_stays_down(host, "ostler", 2)
    host.wait_for("journalctl -u ostler | grep tickTime")


def server_stays_down_with_unusable_data(host: Container) -> None:
    host.run(f"systemctl stop ostler; find {DATA}/ostler -type f -exec shred --iterations=1 --size=4K {{}} +")
    check_stays_down(host, "ostler", 3)


def journal_has_priorities(host: Container) -> None:
    host.configure("ostler.backup.to=/srv/forbidden\n")
    host.run("systemctl restart ostler")
    host.wait_for_log("ostler", "Read-only file system")
    information = ("data directory opened", "is serving on")
    for text in information:
        host.wait_for_log("ostler", text)
    warnings = host.run("journalctl -p warning -u ostler")
    assert "Read-only file system" in warnings, f"the warning is missing: {warnings}"
    assert not any(text in warnings for text in (*information, " INFO ")), f"more than warnings: {warnings}"


def server_writes_to_another_directory_only_with_the_drop_in(host: Container) -> None:
    host.run(f"systemctl stop ostler; rm -r {DATA}/ostler; install -d -o ostler /srv/log")
    host.configure("dataLogDir=/srv/log\n")
    host.refuses("systemctl start ostler", "failed")
    host.wait_for("journalctl -u ostler | grep -i read-only")
    host.edit("ostler", fill(DROP_INS.take("docs/reference/server.md", "ReadWritePaths"), {"DIR": "/srv/log"}))
    host.run(f"systemctl restart ostler; {SHELL} create /in-the-log; grep -r in-the-log /srv/log")


def server_replaces_java_in_another_unit(host: Container) -> None:
    host.run(f"{SHELL} create /kept yes; systemctl stop ostler")
    unit = fill(DROP_INS.take("docs/manual/install.md", "ExecStart"), {"FILE": str(CONFIGURATION)})
    host.file("/etc/systemd/system/zookeeper.service").write_text(f"{unit}User=ostler\n")
    host.run("systemctl start zookeeper")
    assert host.wait_for(f"{SHELL} get /kept").strip() == "yes"


def proxy_keeps_its_clients_in_a_reload_and_an_upgrade(host: Container) -> None:
    start_proxy(host)
    hold_session(host)
    connection = "ss -Htn state established dport = 2181 | awk '{print $3}'"
    pid, before = host.show("ostler-proxy", "MainPID"), host.run(connection)
    host.run(f"echo OSTLER_PROXY_HTTP=127.0.0.1:7001 >>{PROXY_VARIABLES}")
    reload = MANUAL.blocks("proxy", "Upgrade the proxy")[0].line("systemctl")
    host.run(f"{reload}\n: </dev/tcp/127.0.0.1/7001")
    host.install()
    host.run(f"test /proc/{pid}/exe -ef /usr/bin/ostler; echo OSTLER_PROXY_HTTP=no:port >>{PROXY_VARIABLES}")
    host.refuses(reload, "failed")
    wait_for_keep_alive(host, "ostler-proxy")
    host.wait_for_state("ostler-proxy", ActiveState="active", MainPID=pid)
    assert before and host.run(connection) == before, "the client has reconnected"
    host.run(f"{SHELL} stat /held; systemctl stop ostler-proxy")
    host.wait_for_state("ostler-proxy", ActiveState="inactive", Result="success", ExecMainStatus=0)


def proxy_returns_after_crashes_a_freeze_and_a_boot(host: Container) -> None:
    start_proxy(host)
    host.run(f"{SHELL} create /kept yes")
    crash_repeatedly(host, "ostler-proxy")
    freeze(host, "ostler-proxy")
    check_kept(host)
    host.reboot()
    host.run("systemctl start ostler")
    check_kept(host)


def proxy_stays_down_after_a_configuration_error(host: Container) -> None:
    host.file(PROXY_VARIABLES).write_text("OSTLER_PROXY_SERVERS=localhost:port\n")
    check_stays_down(host, "ostler-proxy", 2)


def proxy_closes_the_session_of_another_user_with_the_drop_in(host: Container) -> None:
    start_proxy(host)
    host.edit("ostler-proxy", fill(DROP_INS.take("packaging/ostler-proxy.service"), {"NAMES": "ostler"}))
    host.run("systemctl restart ostler-proxy; systemctl reload ostler-proxy")
    hold_session(host)
    host.run("systemctl kill --signal=KILL client")
    host.wait_for(f"names=$({SHELL} ls /); [[ $names != *held* ]]")


def backups_begin_when_the_share_is_mounted_after_the_boot(host: Container) -> None:
    schedule_backups(host)
    host.reboot()
    check_serves_without_the_share(host)
    host.run(MOUNT_SHARE)
    check_backups(host, "/after")


def backups_resume_when_the_share_is_mounted_again(host: Container) -> None:
    schedule_backups(host)
    host.run(f"{MOUNT_SHARE}; systemctl restart ostler")
    check_backups(host, "/before")
    host.run(f"umount --lazy {STORE.parent}")
    check_serves_without_the_share(host)
    host.run(MOUNT_SHARE)
    check_backups(host, "/after")
    host.run(f"ostler snapshot show {STORE} /meanwhile")


def backups_begin_when_the_directory_appears_on_the_share(host: Container) -> None:
    schedule_backups(host)
    host.run(f"{MOUNT_SHARE}; rmdir {STORE}; systemctl restart ostler")
    check_serves_without_the_share(host)
    host.run(f"install -d -o ostler {STORE}")
    check_backups(host, "/after")


def backups_to_a_hung_or_broken_share_do_not_prevent_the_start(host: Container) -> None:
    schedule_backups(host)
    host.run(f"{MOUNT_DEAD_SHARE}; systemctl restart ostler; {SHELL} create /hung")
    host.run(f"systemctl restart ostler; {SHELL} create /broken")
    host.wait_for_log("ostler", "not connected")
    host.run(f"umount --lazy {STORE.parent}; {MOUNT_SHARE}")
    check_backups(host, "/after")


def backups_to_a_bucket_use_the_environment_file(host: Container) -> None:
    # The endpoint only records the requests.
    host.run("systemd-run systemd-socket-activate --listen=127.0.0.1:9000 --accept --inetd sh -c 'cat >>/run/requests'")
    host.run(
        "umask 077; printf '%s\\n' AWS_ENDPOINT_URL=http://127.0.0.1:9000 AWS_ACCESS_KEY_ID=from-the-file AWS_SECRET_ACCESS_KEY=x >/etc/s3"
    )
    host.edit("ostler", "[Service]\nEnvironment=AWS_EC2_METADATA_DISABLED=true\n", "no-metadata")
    host.edit("ostler", fill(DROP_INS.take("docs/manual/backup.md", "EnvironmentFile"), {"FILE": "/etc/s3"}))
    host.configure("ostler.backup.to=s3://bucket/prefix\n")
    host.run("systemctl restart ostler")
    host.wait_for("grep Credential=from-the-file/ /run/requests")


def move_from_debians_zookeeper(host: Container) -> None:
    host.run(f"systemctl disable --now ostler; dpkg --install {PACKAGES}/debian/*.deb >/dev/null")
    host.wait_for(f"{SHELL} create /kept yes")
    host.run("cd /usr/share/ostler/move\n" + Manual(REPOSITORY / "packaging" / "move").blocks("README", "systemd")[0].text())
    for unit, name in (("zookeeper", "zookeeper-guard.conf"), ("ostler", "ostler-beside-zookeeper.conf")):
        assert DROP_INS.take(f"packaging/move/{name}") in host.run(f"systemctl cat {unit}")
        host.verify(unit)
    host.edit("zookeeper", fill(DROP_INS.take("packaging/move/README.md", "JVMFLAGS"), {"...": "-Dfrom.the=drop-in"}))
    host.run("systemctl restart zookeeper")
    host.wait_for("systemctl status --full --lines=0 zookeeper | grep 'java .*-Dfrom.the=drop-in'")
    host.wait_for(f"{SHELL} get /kept")
    move = "runuser -u zookeeper -- ostler move {} /etc/zookeeper/conf/zoo.cfg".format
    host.wait_for(move("check"))
    host.run(f"{move('cut --yes')}; {SHELL} create /trial; {move('back --yes')}; {SHELL} stat /trial")
    host.wait_for(move("check"))
    host.run(f"{move('cut --yes')}; {move('finish --yes')}")
    host.wait_for(f"{move('status')} | grep -w done")
    # systemd 252 ignores `--now` for an init script.
    host.run("systemctl disable zookeeper; systemctl stop zookeeper")
    host.wait_for_state("zookeeper", ActiveState="inactive", Result="success")
    host.run("sed -i 's/ --beside-zookeeper//' /etc/systemd/system/ostler.service.d/*.conf")
    host.run("systemctl daemon-reload; systemctl restart ostler")
    host.wait_for_state("ostler", ActiveState="active", NRestarts=0)
    check_kept(host)


def every_drop_in_is_run() -> None:
    assert not DROP_INS.unused, f"no case has run these drop-ins: {sorted(DROP_INS.unused)}"


def check_kept(host: Container) -> None:
    assert host.run(f"{SHELL} get /kept").strip() == "yes"


def check_stays_down(host: Container, unit: str, status: int) -> None:
    """A unit that systemd will restart is `activating`, and not `failed`."""
    host.refuses(f"systemctl restart {unit}", "failed")
    host.wait_for_state(unit, ActiveState="failed", ExecMainStatus=status, NRestarts=0)


def crash_repeatedly(host: Container, unit: str) -> None:
    """By default, systemd gives up after five starts in ten seconds."""
    for count in range(1, 7):
        host.run(f"systemctl kill --signal=KILL {unit}")
        host.wait_for_state(unit, ActiveState="active", NRestarts=count)


def freeze(host: Container, unit: str) -> None:
    wait_for_keep_alive(host, unit)
    restarts = int(host.show(unit, "NRestarts"))
    host.run(f"systemctl kill --signal=STOP {unit}")
    host.wait_for_state(unit, ActiveState="active", NRestarts=restarts + 1)
    host.wait_for(f"journalctl -u {unit} | grep 'Watchdog timeout'")


def wait_for_keep_alive(host: Container, unit: str) -> None:
    pid, last = host.show(unit, "MainPID"), host.show(unit, "WatchdogTimestampMonotonic")
    host.wait_for(f"test $(systemctl show --value -p WatchdogTimestampMonotonic {unit}) -gt {last}")
    assert host.show(unit, "MainPID") == pid, f"{unit} was restarted"


def start_proxy(host: Container) -> None:
    """As the manual says, but with the server on the same host. No session expires within a case."""
    host.verify("ostler-proxy")
    commands = fill(MANUAL.blocks("proxy", "As a service")[0].text(), {"zk1:2181,zk2:2181,zk3:2181": UPSTREAM})
    host.run(f"{commands}: </dev/tcp/127.0.0.1/2181")
    host.configure("minSessionTimeout=600000\nmaxSessionTimeout=600000\n")
    host.run(f"sed -i s/=2181/=2182/ {CONFIGURATION}; systemctl start ostler")


def hold_session(host: Container) -> None:
    """Starts the unit `client`, which owns the ephemeral znode /held."""
    host.run(f"systemd-run --unit=client --uid=nobody sh -c '(echo create -e /held; sleep infinity) | {SHELL}'")
    host.wait_for(f"{SHELL} stat /held")


def schedule_backups(host: Container) -> None:
    """Follows the manual, and leaves the share unmounted."""
    host.run(f"mkdir /srv/share {STORE.parent}; install -d -o ostler /srv/share/{STORE.name}")
    host.configure(STORE_SETTING)
    host.edit("ostler", DROP_INS.take("docs/manual/backup.md", "[Service]"))


def check_serves_without_the_share(host: Container) -> None:
    """The server reports the failure, and writes nothing below the mount point."""
    assert host.show("ostler", "ActiveState") == "active", f"exit status {host.show('ostler', 'ExecMainStatus')}"
    host.run(f"{SHELL} create /meanwhile")
    host.wait_for_log("ostler", "Permission denied")
    assert not host.run(f"ls -A {STORE.parent}")


def check_backups(host: Container, znode: str) -> None:
    """A new write reaches the store, without a restart."""
    host.run(f"{SHELL} create {znode}")
    host.wait_for(f"ostler snapshot show {STORE} {znode}")
    host.wait_for_log("ostler", "backup created and verified")
    assert host.show("ostler", "NRestarts") == "0"


CASES: list[Callable[[Container], None]] = [
    server_starts_stops_and_returns_after_a_boot,
    server_completes_its_start_without_a_quorum,
    server_is_restarted_after_every_crash,
    server_is_restarted_by_the_watchdog,
    server_stays_down_after_a_configuration_error,
    server_stays_down_with_unusable_data,
    journal_has_priorities,
    server_writes_to_another_directory_only_with_the_drop_in,
    server_replaces_java_in_another_unit,
    proxy_keeps_its_clients_in_a_reload_and_an_upgrade,
    proxy_returns_after_crashes_a_freeze_and_a_boot,
    proxy_stays_down_after_a_configuration_error,
    proxy_closes_the_session_of_another_user_with_the_drop_in,
    backups_begin_when_the_share_is_mounted_after_the_boot,
    backups_resume_when_the_share_is_mounted_again,
    backups_begin_when_the_directory_appears_on_the_share,
    backups_to_a_hung_or_broken_share_do_not_prevent_the_start,
    backups_to_a_bucket_use_the_environment_file,
    move_from_debians_zookeeper,
]


def in_a_container(case: Callable[[Container], None]) -> Callable[[], None]:
    @functools.wraps(case)
    def run() -> None:
        with booted(*map(Path, sys.argv[1:4])) as host:
            case(host)

    return run


def main() -> None:
    for group in sys.argv[4:]:
        Path(group, "cgroup.procs").write_text("0")
    # systemd-nspawn keeps its locks below /run.
    shell("mount -t tmpfs none /run")
    patterns = os.environ.get("COMPAT_CASES", "*").split()
    chosen = [in_a_container(case) for case in CASES if any(fnmatch(case.__name__, pattern) for pattern in patterns)]
    report([*chosen, every_drop_in_is_run] if len(chosen) == len(CASES) else chosen)


if __name__ == "__main__":
    main()
