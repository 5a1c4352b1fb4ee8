"""steps.py PACKAGES DEBIAN_PACKAGES ROOM PYTHON_LIBRARIES PROMETHEUS: follows the manual, within the namespaces of `suite.py`.

Every line of a page's block comes from the page. What a page says in prose, and the checks of the results, are written here. Each step
goes on from what the one before has left.
"""

from __future__ import annotations

import re
import sys
import textwrap
import traceback
from pathlib import Path
from typing import TYPE_CHECKING

import applications
import credentials
import tutorial
from credentials import CLIENT
from inside import CONFIGURATION, DATA, PACKAGES  # type: ignore[import-not-found]
from machines import PLAINTEXT_WARNING, Host, make_hosts
from pages import Manual, fill
from skipped import SKIPPED

if TYPE_CHECKING:
    from collections.abc import Callable

MANUAL = Path(__file__).resolve().parents[2] / "docs" / "manual"
EXAMPLE_TIME = "2026-12-20T02:10Z"
# The pages say to omit the client port of a server line if the ensemble accepts only TLS.
ONLY_TLS = {";2181": ""}


class Operator:
    application: applications.Writer

    def __init__(self, made: Path, debian: Path, room: Path, libraries: Path, prometheus: Path) -> None:
        self.manual = Manual(MANUAL)
        self.earlier_manual = Manual(made)
        self.blocks = self.manual.blocks
        *self.servers, self.spare, self.workstation = make_hosts(["zk1", "zk2", "zk3", "zk4", "workstation"], made, debian, room)
        self.first = self.servers[0]
        self.earlier, self.current = sorted((file.name for file in made.glob("*.deb")), key=numbers)
        self.workstation.run(f"dpkg-deb --fsys-tarfile {self.current} | tar -x -C / ./usr/bin/ostler")
        applications.install(self.workstation, libraries, prometheus)
        self.workstation.user = "admin"
        self.store = ""

    def follow_the_tutorial(self) -> None:
        tutorial.follow(self.workstation, self.manual)

    def deploy(self) -> None:
        for host in self.servers:
            host.run(self.blocks("deploy", "1. Install")[0].line("apt install"))
            host.wait_for("ostler status")
        self.form_ensemble(self.manual)
        self.first.run("ostler watches")
        assert PLAINTEXT_WARNING in self.workstation.attempt("ostler session list zk1:2181 --auth-file super.txt").stderr

    def monitor(self) -> None:
        status, activity = self.blocks("monitoring", "Health")
        self.workstation.run(status.text())
        self.first.run(fill(activity.text(), {"ostler top": "ostler top --count 1"}))
        applications.scrape(self.workstation, self.blocks("monitoring", "Alerts and a dashboard")[0].text())

    def enable_tls(self) -> None:
        certificates, settings = self.blocks("security", "Enable TLS")
        self.workstation.run(certificates.line("tls create"))
        for host in self.servers:
            self.copy_certificate(host, host.name)
        self.apply(settings.text())
        connect, accept = self.blocks("security", "TLS for a running ensemble")
        self.apply(connect.text())
        for host in self.servers:
            replace_setting(host, accept.text())
        self.rolling_restart()
        shell = self.blocks("security", "Connect a client")[0].text().strip()
        assert "x509" in self.workstation.run(f"echo whoami | {shell}")
        assert "<html" in self.workstation.run(f"curl -fsSL --cacert {CLIENT}/trust.pem https://zk1:8080/")
        self.workstation.refuses("curl -fsS http://zk1:8080/metrics", "curl: ")

    def run_commands_from_the_workstation(self) -> None:
        variables, commands = self.blocks("security", "Run commands from another machine")
        self.workstation.profile = variables.text()
        self.workstation.run(commands.text())

    def add_logins(self) -> None:
        users, permissions, setting = self.blocks("security", "Logins by SASL")
        for host in self.servers:
            host.file(value(setting.text())).write_text(users.text())
            host.run(permissions.text())
        self.apply(setting.text() + self.blocks("security", "The super user")[0].text())

    def close_the_tree(self) -> None:
        anonymous = "OSTLER_AUTH_FILE= OSTLER_CLIENT_CONFIGURATION= ostler shell zk1:2181"
        self.workstation.run(f"{anonymous} create /open; {anonymous} delete /open")
        self.first.run(self.blocks("acls", "Close the tree")[0].text())
        for command in ("create /open", "create /zookeeper/open", "create /zookeeper/quota/open", "set /hello x", "get /app"):
            self.workstation.refuses(f"{anonymous} {command}", "permission")
        self.save_login()
        commands = self.blocks("acls", "Log in")[2]
        assert "sasl: ann" in self.workstation.run(commands.line("whoami"))
        self.workstation.run(commands.line("/app/config"))
        self.workstation.refuses(commands.line("# fails"), "permission")

    def require_a_login(self) -> None:
        self.apply(self.blocks("acls", "Require a login")[0].text())
        for auth_file in ("", "super.txt"):
            command = f"OSTLER_AUTH_FILE={auth_file} OSTLER_CLIENT_CONFIGURATION= ostler shell zk1:2181 get /hello"
            self.workstation.refuses(command, "logged in")
        self.workstation.refuses(f"curl -fsS --cacert {CLIENT}/trust.pem https://zk1:8080/metrics", "curl: (7)")

    def close_the_plaintext_port(self) -> None:
        self.workstation.run(self.blocks("security", "Close the plaintext port")[0].text())
        self.apply("".join(block.text() for block in self.blocks("security", "HTTP access and auditing")))
        for host in self.servers:
            self.workstation.refuses(f"echo >/dev/tcp/{host.name}/2181", "refused")
        self.workstation.run(f"curl -fsS -o /dev/null --cacert {CLIENT}/trust.pem --cert {CLIENT}/keys.pem https://zk1:8080/metrics")
        self.run_commands_from_the_workstation()

    def monitor_over_https(self) -> None:
        [configuration] = self.blocks("monitoring", "Alerts and a dashboard")
        certificate, settings = self.blocks("monitoring", "Scrape over HTTPS")
        self.workstation.refuses("curl -fsS http://zk1:8080/metrics", "400")
        self.workstation.run(f"{certificate.text()}cp ostler-tls/clients/prometheus/*.pem .")
        applications.scrape(self.workstation, configuration.text() + textwrap.indent(settings.text(), "    "))

    def add_zones(self) -> None:
        setting = self.blocks("zones", "Three zones")[1].text()
        zones = ["zone-a", "zone-b", "zone-c"]
        for host, zone in zip(self.servers, zones, strict=False):
            host.configure(fill(setting, {"zone-a": zone}))
        self.rolling_restart()
        self.first.wait_for(" && ".join(f"ostler leader | grep {zone}" for zone in zones))

    def maintain(self) -> None:
        for host in (self.first, self.workstation):
            for heading in ("The leader", "Drain a server", "Rebalance the clients"):
                for line in self.blocks("operations", heading)[0].text().splitlines():
                    host.run(line if host is self.first else fill(line, {"sudo ": ""}))
                    self.check_health()
        # As one of `ostler.admins`.
        self.workstation.run("export OSTLER_AUTH_FILE=; ostler session list; ostler drain 3; ostler undrain 3")
        self.workstation.refuses("OSTLER_AUTH_FILE= ostler snapshot save denied.snap", "super user")

    def back_up(self) -> None:
        setting, _, check = self.blocks("backup", "Schedule backups")
        self.store = value(setting.text())
        self.first.run(f"install -d -o ostler {self.store}")
        self.apply(setting.text())
        logs = " ".join(f"<(ssh {host.name} cat /run/ostler.log)" for host in self.servers)
        self.first.wait_for(f"grep 'backup created and verified' {logs}")
        self.first.run(fill(check.text(), {"STORE": self.store}))
        for host in (self.first, self.workstation):
            host.run(self.blocks("backup", "Save a snapshot")[0].text())
            assert host.file("backup.snap").stat().st_mode & 0o077 == 0

    def restore_a_subtree(self) -> None:
        values = {"STORE": self.store, EXAMPLE_TIME: self.now()}
        self.write_and_back_up("mistake")
        self.workstation.run("ostler shell deleteall /app")
        [commands] = self.blocks("backup", "Restore a subtree")
        assert ": v1" in self.first.run(fill(commands.line("show"), values))
        restore = fill(commands.line("restore-subtree"), values)
        self.first.run(restore)
        self.first.run(fill(restore, {" --dry-run": ""}))
        self.check_data("v1")

    def restore_an_earlier_state(self) -> None:
        time = self.now()
        self.write_and_back_up("v2")
        self.restore("--at", {"STORE": self.store, EXAMPLE_TIME: time})
        self.check_data("v1")

    def restore_the_newest_state(self) -> None:
        self.write_and_back_up("v3")
        self.restore("newest", {"STORE": self.store})
        self.check_data("v3")

    def restore_a_snapshot(self) -> None:
        self.restore("backup.snap", {})
        self.check_data("v1")

    def make_a_staging_copy(self) -> None:
        staging = self.spare
        staging.run(self.blocks("deploy", "1. Install")[0].line("apt install"))
        staging.wait_for("ostler status")
        save, restore = self.blocks("backup", "Make a staging copy")
        # The second round refreshes the copy.
        for _ in range(2):
            self.first.run(fill(save.text(), {"staging1": staging.name}))
            staging.run(restore.text())
            assert staging.wait_for(f"ostler shell --data-dir {DATA} get /app/config").strip() == "v1"
            staging.run(f"ostler shell --data-dir {DATA} delete /app/config")
            self.check_data("v1")
        staging.run(f"dpkg --purge ostler; rm -rf {DATA}")

    def add_a_member(self) -> None:
        new = self.spare
        self.workstation.run(fill(self.blocks("security", "Add certificates")[0].text(), {"10.0.0.4": new.name}))
        new.run(self.blocks("deploy", "1. Install")[0].line("apt install"))
        self.copy_certificate(new, "zk4.example.com")
        self.first.run(f"for file in {CONFIGURATION} /etc/ostler/quorum-secret /etc/ostler/jaas.conf; do scp -p $file zk4:$file; done")
        new.run(self.blocks("security", "Logins by SASL")[1].text())
        [commands] = self.blocks("members", "Use reconfig")
        add = fill(commands.line("--add"), ONLY_TLS)
        lines = [*re.findall(r"^server\..*", self.first.run(commands.line("ostler config")), re.MULTILINE), "server." + add.split("'")[1]]
        replace_setting(new, "".join(f"{line}\n" for line in lines), "dynamicConfigFile")
        new.run(fill(self.blocks("deploy", "2. Configure")[2].text(), {"echo 1": f"echo {new.number}"}))
        new.run(self.blocks("deploy", "4. Start the servers")[0].text())
        self.workstation.run(add)
        self.servers.append(new)
        self.check_data("v1")

        self.first.run(commands.line("--remove"))
        assert "server.2" not in self.first.run(commands.line("ostler config"))
        self.first.file("all.cfg").write_text("".join(f"{line}\n" for line in lines[:3]))
        self.first.run(commands.line("--file"))
        self.servers.remove(new)
        new.run("systemctl stop ostler")
        self.check_data("v1")

    def downgrade_and_upgrade_the_secured_ensemble(self) -> None:
        check = self.blocks("upgrade", "Upgrade")[1].text()
        for package, command in ((self.earlier, self.downgrade_command()), (self.current, self.upgrade_command())):
            for host in self.leader_last():
                self.workstation.run(fill(check, {"zk2": host.name}))
                host.run(command.split(" && ")[1])
                check_release(host, package)
            self.check_data("v1")

    def deploy_a_secured_ensemble(self) -> None:
        self.reinstall(self.manual)
        workstation = self.workstation
        workstation.run("rm -r ostler-tls super.txt")
        workstation.run(self.blocks("secured", "1. Create the credentials")[0].text())
        settings, super_user = self.blocks("secured", "2. Configure")
        for name, block in (("jaas.conf", self.blocks("security", "Logins by SASL")[0]), ("zoo.cfg", settings)):
            workstation.run(f"cat >ostler-etc/{name} <<'END'\n{block.text()}END")
        workstation.run(super_user.text() + self.blocks("secured", "3. Start the servers")[0].text())
        workstation.profile = self.blocks("security", "Run commands from another machine")[0].text()
        self.check_health()
        workstation.refuses("ostler shell ls /", "logged in")
        self.save_login()
        workstation.run(self.blocks("secured", "4. Verify")[0].text())
        self.first.run(self.blocks("acls", "Close the tree")[0].text())
        workstation.refuses("echo >/dev/tcp/zk1/2181", "refused")
        workstation.refuses(f"curl -fsS --cacert {CLIENT}/trust.pem https://zk1:8080/metrics", "curl: ")
        self.check_no_warning()

    def deploy_the_earlier_release(self) -> None:
        """On the same hosts, as that release's own page says."""
        self.reinstall(self.earlier_manual)
        self.form_ensemble(self.earlier_manual)

    def upgrade(self) -> None:
        self.change_release(self.current, self.upgrade_command(), "/upgraded")

    def go_back(self) -> None:
        self.change_release(self.earlier, self.downgrade_command(), "/downgraded")
        self.first.run("ostler shell zk1:2181 get /upgraded")

    def every_block_is_run_or_skipped(self) -> None:
        for place, reason in SKIPPED.items():
            print(f"skipped: {', '.join(place)}: {reason}", file=sys.stderr)
            self.manual.skip(*place)
        assert not (unused := self.manual.unused()), f"run these lines in steps.py, or name them in skipped.py: {unused}"

    def reinstall(self, manual: Manual) -> None:
        self.workstation.profile = ""
        [install] = manual.blocks("deploy", "1. Install")
        for host in self.servers:
            host.run(f"dpkg --purge ostler; rm -rf {DATA} {CONFIGURATION.parent}")
            host.run(install.line("apt install"))
            host.wait_for("ostler status")

    def save_login(self) -> None:
        login, setting, _ = self.blocks("acls", "Log in")
        self.workstation.run(f"umask 077; cat >{CLIENT}/jaas.conf <<'END'\n{login.text()}END")
        self.workstation.run(f"cat >>{CLIENT}/client.properties <<'END'\n{setting.text()}END")

    def form_ensemble(self, manual: Manual) -> None:
        super_user, settings, identity = manual.blocks("deploy", "2. Configure")
        [digest] = re.findall(r"^\S+superDigest=\S+$", self.workstation.run(super_user.text()), re.MULTILINE)
        for host in self.servers:
            host.file(CONFIGURATION).write_text(f"{settings.text()}{digest}\n")
            host.run(fill(identity.text(), {"echo 1": f"echo {host.number}"}))
        self.first.run(manual.blocks("deploy", "3. Create the quorum secret")[0].text())
        for host in self.servers:
            host.run(manual.blocks("deploy", "4. Start the servers")[0].text())
        self.check_health()
        assert self.workstation.run(manual.blocks("deploy", "5. Verify")[0].text()).strip().endswith("world")

    def copy_certificate(self, host: Host, name: str) -> None:
        block = self.blocks("security", "Enable TLS")[0]
        commands = "\n".join(block.line(part) for part in ("scp", "chown"))
        self.workstation.run(fill(commands, {"servers/zk1": f"servers/{name}", "root@zk1": f"root@{host.name}"}))

    def apply(self, settings: str) -> None:
        for host in self.servers:
            host.configure(settings)
        self.rolling_restart()

    def rolling_restart(self) -> None:
        for host in self.servers:
            host.run(self.blocks("operations", "Rolling restart")[0].text())
        self.check_health()

    def restore(self, source: str, values: dict[str, str]) -> None:
        stop, restore, start = self.blocks("backup", "Restore an ensemble")
        for host in self.servers:
            host.run(stop.text())
        self.first.run(fill(restore.line(source), values))
        for host in self.servers:
            host.run(start.text())
        self.check_health()
        for host in self.servers:
            host.run(f"rm -r {DATA}/before-restore")

    def write_and_back_up(self, data: str) -> None:
        self.workstation.run(f"ostler shell set /app/config {data}")
        self.first.wait_for(f"ostler snapshot show {self.store} /app/config | grep ': {data}$'")

    def now(self) -> str:
        return self.first.run("date --utc +%FT%T.%3NZ").strip()

    def upgrade_command(self) -> str:
        return fill(self.blocks("upgrade", "Upgrade")[0].text(), {"ostler_NEW_amd64.deb": self.current})

    def downgrade_command(self) -> str:
        return self.blocks("downgrade", "Steps")[0].text()

    def change_release(self, package: str, command: str, znode: str) -> None:
        """A client keeps its session meanwhile, and closes it once a file appears."""
        shell = "ostler shell zk1:2181,zk2:2181,zk3:2181"
        session = f"(echo create -e {znode}-session; until [ -e .{znode} ]; do sleep 0.2; done) 2>&-"
        self.workstation.run(f"{session} | {shell} >/dev/null 2>&1 &")
        self.workstation.wait_for(f"{shell} stat {znode}-session")
        self.first.run(self.blocks("backup", "Save a snapshot")[0].text())
        for host in self.leader_last():
            host.run(command)
            check_release(host, package)
        self.check_health()
        self.workstation.run(f"{shell} create {znode}; {shell} stat {znode}-session; touch .{znode}")
        self.workstation.wait_for(f"{shell} ls / >names; ! grep session names")
        self.first.run(self.blocks("operations", "Rebalance the clients")[0].text())
        assert self.workstation.run(f"{shell} get /hello").strip() == "world"

    def status(self) -> str:
        """The command that reports all members."""
        port = 2281 if self.workstation.profile else 2181
        return "ostler status " + ",".join(f"{host.name}:{port}" for host in self.servers)

    def leader_last(self) -> list[Host]:
        table = self.workstation.wait_for(self.status())
        return sorted(self.servers, key=lambda host: bool(re.search(rf"^{host.name}:\d+ .*\bleader\b", table, re.MULTILINE)))

    def check_health(self) -> None:
        self.workstation.wait_for(self.status())

    def check_no_warning(self) -> None:
        """No server of a secured ensemble has one of the early warnings of monitoring.md."""
        gauges = "^ostler_(limits_approaching|next_start_problems|reload_failures|differing_settings)"
        for host in self.servers:
            fetch = f"curl -fsS -o metrics --cacert {CLIENT}/trust.pem --cert {CLIENT}/keys.pem https://{host.name}:8080/metrics"
            self.workstation.wait_for(f"{fetch}; grep -E '{gauges}' metrics >gauges; ! grep ' [1-9]' gauges")
        self.check_health()

    def check_data(self, expected: str) -> None:
        """All servers are voters, and have the data with its ACLs."""
        self.check_health()
        assert self.workstation.run("ostler config").count(":participant") == len(self.servers)
        for host in self.servers:
            shell = f"OSTLER_AUTH_FILE= ostler shell {host.name}:2281"
            assert self.workstation.run(f"{shell} sync / >&2; {shell} get /app/config").strip() == expected
            self.workstation.refuses(f"{shell} set /hello x", "permission")


def numbers(package: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", package)]


def value(setting: str) -> str:
    return setting.strip().partition("=")[2]


def replace_setting(host: Host, lines: str, key: str | None = None) -> None:
    """Replaces the line of zoo.cfg that has `key`, by default that of the new line."""
    key = key or lines.partition("=")[0]
    text, count = re.subn(rf"^{re.escape(key)}=.*\n", lines, host.file(CONFIGURATION).read_text(), flags=re.MULTILINE)
    assert count == 1, f"{count} lines for {key} on {host.name}"
    host.file(CONFIGURATION).write_text(text)


def check_release(host: Host, package: str) -> None:
    """The running server is the program in that package."""
    program = f"dpkg-deb --fsys-tarfile {PACKAGES}/made/{package} | tar -xO ./usr/bin/ostler"
    host.wait_for(f"{program} | cmp - /proc/$(cat /run/ostler.pid)/exe")


STEPS: list[Callable[[Operator], None]] = [
    Operator.follow_the_tutorial,
    Operator.deploy,
    Operator.monitor,
    Operator.enable_tls,
    Operator.run_commands_from_the_workstation,
    Operator.add_logins,
    Operator.close_the_tree,
    Operator.require_a_login,
    Operator.close_the_plaintext_port,
    Operator.monitor_over_https,
    Operator.add_zones,
    Operator.maintain,
    Operator.back_up,
    Operator.restore_a_subtree,
    Operator.restore_an_earlier_state,
    Operator.restore_the_newest_state,
    Operator.restore_a_snapshot,
    Operator.make_a_staging_copy,
    Operator.add_a_member,
    Operator.downgrade_and_upgrade_the_secured_ensemble,
    Operator.deploy_a_secured_ensemble,
    credentials.start_an_application,
    credentials.rotate_a_sasl_password,
    credentials.rotate_the_super_users_password,
    credentials.renew_certificates,
    credentials.respond_to_a_leaked_password,
    credentials.respond_to_a_leaked_client_key,
    credentials.respond_to_a_leaked_server_key,
    credentials.rotate_a_leaked_ca,
    credentials.rotate_the_quorum_secret,
    credentials.no_session_or_write_is_lost,
    Operator.deploy_the_earlier_release,
    Operator.upgrade,
    Operator.go_back,
    Operator.every_block_is_run_or_skipped,
]


def main() -> None:
    print(f"1..{len(STEPS)}", flush=True)
    operator = Operator(*map(Path, sys.argv[1:]))
    failed = ""
    for step in STEPS:
        if failed:
            print(f"not ok {step.__name__}: not run, because {failed} failed", flush=True)
            continue
        try:
            step(operator)
            print(f"ok {step.__name__}", flush=True)
        except Exception as error:
            failed = step.__name__
            traceback.print_exc()
            for host in [*operator.servers, operator.spare]:
                host.attempt("tail -n 50 /run/ostler.log")
            print(f"not ok {failed}: {' '.join(str(error).split()) or repr(error)}", flush=True)


if __name__ == "__main__":
    main()
