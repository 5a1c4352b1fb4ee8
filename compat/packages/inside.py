"""inside.py PACKAGES DEBIAN_PACKAGES ROOM [--kerberos]: installs packages in a copy of this machine, in the namespaces of `suite.py`.

The copy is an overlay whose changes are in memory, so nothing here reaches the machine. It has no systemd: `systemctl` stands in. Each
case goes on from what the one before has left.
"""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

HERE = Path(__file__).resolve().parent
# A data directory of a real ZooKeeper.
GOLDEN = HERE.parent.parent / "crates" / "zkfiles" / "tests" / "golden" / "stopped"
# Read before the root changes.
MOVE = {file.name: file.read_text() for file in (HERE.parent.parent / "packaging" / "move").iterdir()}
MONITORING = {
    name: (HERE.parent.parent / "packaging" / "monitoring" / name).read_text() for name in ("ostler.rules.yml", "ostler-dashboard.json")
}
# Where the packages are in the copy.
PACKAGES = Path("/packages")
SERVER = "127.0.0.1:2181"
PATIENCE_S = 60
DATA = Path("/var/lib/ostler")
CONFIGURATION = Path("/etc/ostler/zoo.cfg")


def make_copy(made: Path, debian: Path, room: Path) -> Path:
    """Makes a copy for chroot, with the stand-in for systemctl, and returns its root."""
    root = make_root(made, debian, room)
    shell(f"mount -t proc none {root}/proc; mount --rbind /dev {root}/dev; mount -t tmpfs -o mode=755 none {root}/run")
    stand_in = f"{root}/usr/bin/systemctl"
    Path(stand_in).unlink(missing_ok=True)
    shutil.copy(HERE / "systemctl", stand_in)
    Path(stand_in).chmod(0o755)
    # What says that systemd runs.
    (root / "run/systemd/system").mkdir(parents=True)
    return root


def make_root(made: Path, debian: Path, room: Path) -> Path:
    """Makes the file system of a copy below an empty directory, and returns its root."""
    shell(f"mount -t tmpfs -o mode=755 none {room}")
    root, changes, work = (room / name for name in ("root", "changes", "work"))
    for directory in (root, changes, work):
        directory.mkdir()
    shell(f"mount -t overlay none -o lowerdir=/,upperdir={changes},workdir={work} {root}")
    for source, name in ((made, "made"), (debian, "debian"), (GOLDEN, "zookeeper"), (HERE.parent / "kerberos", "kerberos")):
        shutil.copytree(source, f"{root}{PACKAGES}/{name}")
    # It would keep packages from starting anything.
    (root / "usr/sbin/policy-rc.d").unlink(missing_ok=True)
    # Nobody looks for manual pages here: each installation would read all of them.
    (root / "var/lib/man-db/auto-update").unlink(missing_ok=True)
    return root


def shell(commands: str) -> str:
    """Runs commands, and returns what they print."""
    environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive", "PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
    done = subprocess.run(
        ["sh", "-ec", commands],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env=environment,
        check=False,
    )
    print(f"$ {commands}\n{done.stdout}", file=sys.stderr, flush=True)
    assert done.returncode == 0, f"{commands}: {done.stdout[-1500:]}"
    return done.stdout


def package(pattern: str) -> Path:
    """The file of a package."""
    [found] = (PACKAGES / "made").glob(pattern)
    return found


def deb(revision: int) -> str:
    """Installs it."""
    return shell(f"dpkg --install {package(f'ostler_*-{revision}_*.deb')}")


def rpm(action: str) -> str:
    """On Debian, rpm knows of no other package and wants to be told that this is meant."""
    return shell(f"rpm --force-debian --nodeps {action}")


def wait_until_it_serves() -> None:
    """A server may take a moment."""
    deadline = time.monotonic() + PATIENCE_S
    while subprocess.run(["ostler", "status", SERVER], capture_output=True, check=False).returncode != 0:
        log = Path("/run/ostler.log")
        said = log.read_text()[-1500:] if log.is_file() else "it was not started"
        assert active() and time.monotonic() < deadline, f"it does not serve: {said}"
        time.sleep(0.1)


def active() -> bool:
    """Whether the service runs."""
    return subprocess.run(["systemctl", "is-active", "ostler.service"], check=False).returncode == 0


def znode(path: str) -> str:
    """Its data."""
    return shell(f"ostler shell {SERVER} get {path}").strip()


def check_shared_files(prefix: str) -> None:
    """The alert rules, the dashboard and the migration examples are installed, readable by all users."""
    for directory, expected in (("monitoring", MONITORING), ("move", MOVE)):
        files = list(Path(prefix, "share/ostler", directory).iterdir())
        assert {file.name: file.read_text() for file in files} == expected
        assert all(file.stat().st_mode & 0o777 == 0o644 for file in files)


def check_scripts(directory: str) -> None:
    """ZooKeeper's scripts work for the user nobody, with a configuration of that user's, and are not on PATH."""
    shell(f"""
        install -d -o nobody /srv/role
        printf 'dataDir=/srv/role/data\\nclientPort=2182\\nadmin.enableServer=false\\n' >/srv/role/zoo.cfg
        run() {{ setpriv --reuid nobody --regid nogroup --clear-groups env ZOOCFGDIR=/srv/role "$@"; }}
        run {directory}/zkServer.sh start
        run timeout {PATIENCE_S} sh -c 'until {directory}/zkServer.sh status; do sleep 0.1; done'
        run {directory}/zkCli.sh -server 127.0.0.1:2182 create /role
        run {directory}/zkServer.sh stop | grep STOPPED
        rm -r /srv/role
        test ! -e /usr/bin/zkServer.sh && test ! -e /usr/local/bin/zkServer.sh""")


def clean() -> None:
    """Removes what a purge leaves to people."""
    shutil.rmtree(DATA, ignore_errors=True)
    shell("if getent passwd ostler; then userdel ostler; fi")


def a_fresh_installation_serves() -> None:
    deb(1)
    wait_until_it_serves()
    pid = Path("/run/ostler.pid").read_text()
    assert Path("/proc", pid).owner() == DATA.owner() == CONFIGURATION.owner() == CONFIGURATION.parent.owner() == "ostler"
    assert DATA.stat().st_mode & 0o777 == 0o750 and CONFIGURATION.stat().st_mode & 0o777 == 0o640
    shell("systemctl is-enabled ostler.service; test -s /usr/share/man/man1/ostler-status.1.gz")
    check_shared_files("/usr")
    check_scripts("/usr/share/ostler/bin")
    assert "Mode: standalone" in shell("/usr/share/ostler/bin/zkServer.sh status")
    if shutil.which("systemd-analyze"):
        findings = shell("cd /usr/lib/systemd/system && systemd-analyze verify --man=no ./ostler.service ./ostler-proxy.service")
        assert not findings.strip(), findings
    shell(f"ostler shell {SERVER} create /kept yes")


def an_upgrade_restarts_it_with_its_data_and_settings() -> None:
    before = Path("/run/ostler.pid").read_text()
    with open(CONFIGURATION, "a") as configuration:
        configuration.write("maxClientCnxns=123\n")
    deb(2)
    wait_until_it_serves()
    assert Path("/run/ostler.pid").read_text() != before
    assert "maxClientCnxns=123" in CONFIGURATION.read_text() and znode("/kept") == "yes"


def a_server_that_was_stopped_stays_so_in_an_upgrade() -> None:
    shell("systemctl stop ostler.service")
    deb(2)
    assert not active()
    shell("systemctl start ostler.service")


def removal_keeps_data_and_settings() -> None:
    shell("dpkg --remove ostler")
    assert not active() and not Path("/usr/bin/ostler").exists()
    deb(2)
    wait_until_it_serves()
    assert znode("/kept") == "yes" and "maxClientCnxns=123" in CONFIGURATION.read_text()


def a_purge_leaves_the_data_and_says_so() -> None:
    # As `ostler reconfig` does.
    CONFIGURATION.with_name("zoo.cfg.dynamic.100000003").write_text("server.1=a:1:2;3\n")
    output = shell("dpkg --purge ostler")
    assert f"rm -r {DATA}" in output and any(DATA.iterdir())
    assert not active() and not CONFIGURATION.parent.exists()
    clean()


def beside_zookeeper_it_waits_and_tells_the_way_in() -> None:
    shell(f"dpkg --force-depends --install {PACKAGES}/debian/*.deb")
    shell(f"cp -r {PACKAGES}/zookeeper/version-2 /var/lib/zookeeper/; chown -R zookeeper: /var/lib/zookeeper")
    with socket.create_server(("127.0.0.1", 2181)):
        output = deb(1)
        assert not active() and "ostler import-zookeeper" in output
    shell("! systemctl is-enabled ostler.service")
    assert "QuorumPeerMain" in Path("/usr/share/zookeeper/bin/zkServer.sh").read_text()
    # Nor does an upgrade start it.
    deb(2)
    assert not active()
    # The first commands of the text, as somebody would type them.
    steps = re.findall(r"^  ([a-z].*)$", output, re.MULTILINE)
    shell("\n".join(steps[: steps.index("systemctl enable --now ostler") + 1]))
    wait_until_it_serves()
    assert znode("/later") == "l"
    assert any(Path("/var/lib/zookeeper/version-2").iterdir())
    shell("dpkg --purge ostler zookeeperd zookeeper; rm -rf /var/lib/zookeeper")
    clean()


def a_port_that_is_taken_is_no_error() -> None:
    with socket.create_server(("127.0.0.1", 2181)):
        assert "another program listens on port 2181" in deb(1)
        assert not active()
    shell("systemctl enable --now ostler")
    wait_until_it_serves()
    shell("dpkg --purge ostler")
    clean()


def an_rpm_does_the_same_but_for_the_start() -> None:
    first, second = (package(f"ostler-*-{revision}.*.rpm") for revision in (1, 2))
    needs = shell(f"rpm --query --package --requires {first}")
    assert re.search(r"libc\.so\.6\(GLIBC_[0-9.]+\)\(64bit\)", needs), needs
    rpm(f"--install {first}")
    assert not active() and CONFIGURATION.owner() == DATA.owner() == "ostler"
    check_shared_files("/usr")
    check_scripts("/usr/share/ostler/bin")
    shell("systemctl enable --now ostler")
    wait_until_it_serves()
    shell(f"ostler shell {SERVER} create /kept yes")
    before = Path("/run/ostler.pid").read_text()
    rpm(f"--upgrade {second}")
    wait_until_it_serves()
    assert Path("/run/ostler.pid").read_text() != before and znode("/kept") == "yes"
    assert f"rm -r {DATA}" in rpm("--erase ostler")
    assert not active() and any(DATA.iterdir())
    clean()


def the_archive_is_installed_as_its_readme_says() -> None:
    shell(f"tar -xf {package('*.tar.gz')} -C {PACKAGES}")
    [directory] = PACKAGES.glob("ostler-*")
    _, _, commands = (directory / "README.md").read_text().split("```\n")[1:4]
    shell(f"cd {directory}\n{commands}")
    wait_until_it_serves()
    check_shared_files("/usr/local")
    assert not Path("/usr/local/bin/zkServer.sh").exists()
    # An upgrade.
    shell(f"cd {directory}\n{commands.splitlines()[0]}\nsystemctl restart ostler")
    wait_until_it_serves()
    shell("test -s /usr/local/share/man/man1/ostler.1; systemctl disable --now ostler")


def the_archive_takes_the_place_of_zookeepers() -> None:
    """As roles install that: unpacked, linked to a name without the version, and given to a user."""
    shell(f"""
        mkdir -p '/opt/a role/release' && cd '/opt/a role'
        tar -xf {package("*.tar.gz")} -C release --strip-components 1
        ln -s release zookeeper && chown -R nobody release
        sed 's#=/tmp/zookeeper$#=/opt/a role/data#' zookeeper/conf/zoo_sample.cfg >zookeeper/conf/zoo.cfg
        mkdir data && cp -r {PACKAGES}/zookeeper/version-2 data && chown -R nobody data""")
    script = "setpriv --reuid nobody --regid nogroup --clear-groups '/opt/a role/zookeeper/bin/zkServer.sh'"
    shell(f'{script} start; timeout {PATIENCE_S} sh -c "until {script} status; do sleep 0.1; done"')
    assert Path("/proc", Path("/opt/a role/data/zookeeper_server.pid").read_text(), "exe").resolve() == Path(
        "/opt/a role/release/bin/ostler"
    )
    assert shell("'/opt/a role/zookeeper/bin/zkCli.sh' get /later").strip() == "l"
    shell(f"{script} stop; test -s '/opt/a role'/release/logs/zookeeper-*-server-*.out")


def clients_log_in_with_kerberos() -> None:
    assert "libgssapi-krb5-2" in shell(f"dpkg-deb --field {package('ostler_*-1_*.deb')} Depends")
    assert "libgssapi_krb5.so.2" in shell(f"rpm --query --package --requires {package('ostler-*-1.*.rpm')}")
    deb(1)
    module = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true"
    Path("/etc/ostler/jaas.conf").write_text(
        f'Server {{ {module} keyTab="/etc/ostler/zk.keytab" principal="zookeeper/localhost@OSTLER.TEST"; }};\n'
        f'Client {{ {module} principal="bob"; }};\n'
    )
    (PACKAGES / "client.properties").write_text("java.security.auth.login.config=/etc/ostler/jaas.conf\n")
    # The service gets none of the variables that the KDC's script sets.
    (PACKAGES / "login").write_text(f"""
        install -o ostler -m 600 "$KRB5_KTNAME" /etc/ostler/zk.keytab
        echo ostler.jaasFile=/etc/ostler/jaas.conf >>{CONFIGURATION}
        env -i PATH="$PATH" systemctl restart ostler
        timeout {PATIENCE_S} sh -c 'until ostler status {SERVER}; do sleep 0.1; done'
        ostler shell --client-configuration {PACKAGES}/client.properties localhost:2181 whoami""")
    assert "sasl: bob@OSTLER.TEST" in shell(f"{PACKAGES}/kerberos/run sh -e {PACKAGES}/login")
    shell("rm /etc/ostler/zk.keytab /etc/ostler/jaas.conf; dpkg --purge ostler")
    clean()


CASES: list[Callable[[], None]] = [
    a_fresh_installation_serves,
    an_upgrade_restarts_it_with_its_data_and_settings,
    a_server_that_was_stopped_stays_so_in_an_upgrade,
    removal_keeps_data_and_settings,
    a_purge_leaves_the_data_and_says_so,
    beside_zookeeper_it_waits_and_tells_the_way_in,
    a_port_that_is_taken_is_no_error,
    an_rpm_does_the_same_but_for_the_start,
    the_archive_is_installed_as_its_readme_says,
    the_archive_takes_the_place_of_zookeepers,
]


def main() -> None:
    os.chroot(make_copy(*map(Path, sys.argv[1:4])))
    os.chdir("/")
    shell("ip link set lo up")
    report([clients_log_in_with_kerberos, *CASES] if "--kerberos" in sys.argv else CASES)


def report(cases: list[Callable[[], None]]) -> None:
    """Runs the cases, and prints their outcomes."""
    print(f"1..{len(cases)}", flush=True)
    for case in cases:
        try:
            case()
            print(f"ok {case.__name__}", flush=True)
        except Exception as error:
            print(f"not ok {case.__name__}: {' '.join(str(error).split()) or repr(error)}", flush=True)


if __name__ == "__main__":
    main()
