"""Follows credentials.md on the ensemble of secured.md, while an application writes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from applications import Writer
from pages import fill

if TYPE_CHECKING:
    from steps import Operator

CLIENT = "ostler-tls/clients/client"
APPLICATION = "ostler-tls/clients/app"
USERS = "/etc/ostler/jaas.conf"
ANN = "ann:her password"


def start_an_application(operator: Operator) -> None:
    operator.workstation.run("ostler shell create /writers")
    operator.application = Writer(operator.workstation, "application", APPLICATION, "bob:his password")


def rotate_a_sasl_password(operator: Operator) -> None:
    workstation, application = operator.workstation, operator.application
    [entries] = operator.blocks("credentials", "Rotate a SASL password")
    edit_users(operator, 'user_bob="his password"', entries.text().strip())
    wait_for_all(operator, log_in("bob", "his new password"))
    assert not application.count("SUSPENDED")
    reconnect(operator)
    workstation.wait_for(f"ostler status | grep {application.session}")
    application.set_login("bob:his new password")
    reconnect(operator)
    operator.check_no_warning()
    edit_users(operator, ' old_user_bob="his password"', "")
    wait_for_all(operator, f"! {log_in('bob', 'his password')}")
    reconnect(operator)


def rotate_the_super_users_password(operator: Operator) -> None:
    workstation = operator.workstation
    add, switch, remove = operator.blocks("credentials", "Rotate the super user's password")
    write = "ostler shell --auth-file {} $host:2281 set /hello world".format
    workstation.run("cp super.txt super-old.txt")
    workstation.run(add.text())
    wait_for_all(operator, f"{write('super-new.txt')} && {write('super-old.txt')}")
    workstation.run(switch.text() + remove.text())
    wait_for_all(operator, f"{write('super.txt')} && ! {write('super-old.txt')}")
    operator.application.check_writes()


def renew_certificates(operator: Operator) -> None:
    operator.workstation.run(operator.blocks("credentials", "Renew certificates")[0].text())
    wait_for_all(operator, presents_certificate("ostler-tls"))
    operator.application.set_file("keys.pem", f"{APPLICATION}/keys.pem")
    reconnect(operator)


def respond_to_a_leaked_password(operator: Operator) -> None:
    workstation = operator.workstation
    edit_users(operator, "user_ann", 'user_eve="leaked" user_ann')
    wait_for_all(operator, log_in("eve", "leaked"))
    killed, removed = (Writer(workstation, name, APPLICATION, "eve:leaked") for name in ("killed", "removed"))
    edit_users(operator, '"leaked"', '"changed"')
    wait_for_all(operator, log_in("eve", "changed"))
    [commands] = operator.blocks("credentials", "A password")
    workstation.wait_for(f"({commands.line('status')}\n) | grep {killed.session}")
    workstation.run(fill(commands.line("kill"), {"SESSION": killed.session}))
    killed.check_locked_out()
    removed.check_writes()
    edit_users(operator, 'user_eve="changed" ', "")
    removed.check_locked_out()
    operator.application.check_writes()


def respond_to_a_leaked_client_key(operator: Operator) -> None:
    workstation, application = operator.workstation, operator.application
    revoked = Writer(workstation, "revoked", APPLICATION, ANN)
    connections = application.count("CONNECTED")
    revoke, distribute, settings = operator.blocks("credentials", "A client's key")
    workstation.run(revoke.text())
    application.set_file("keys.pem", f"{APPLICATION}/keys.pem")
    workstation.run(distribute.text())
    for host in operator.servers:
        host.configure(settings.text())
    wait_for_all(operator, f"! {connect(revoked.name)}")
    revoked.check_locked_out()
    application.wait_for("CONNECTED", connections + 1)
    application.check_writes()


def respond_to_a_leaked_server_key(operator: Operator) -> None:
    workstation = operator.workstation
    revoked = Writer(workstation, "revoked-server", "ostler-tls/servers/zk2", ANN)
    workstation.run(operator.blocks("credentials", "A server's key")[0].text())
    wait_for_all(operator, presents_certificate("ostler-tls"))
    workstation.run(operator.blocks("credentials", "A client's key")[1].text())
    wait_for_all(operator, f"! {connect(revoked.name)}")
    revoked.check_locked_out()
    operator.check_no_warning()
    operator.application.check_writes()


def rotate_a_leaked_ca(operator: Operator) -> None:
    workstation, application = operator.workstation, operator.application
    create, trust_both, install_keys, trust_new = operator.blocks("credentials", "Rotate the CA")
    workstation.run(create.text() + trust_both.text())
    application.set_file("trust.pem", "both.pem")
    wait_for_all(operator, connect("new-tls/clients/app"))
    operator.check_no_warning()

    workstation.run(install_keys.text())
    application.set_file("keys.pem", "new-tls/clients/app/keys.pem")
    wait_for_all(operator, presents_certificate("new-tls"))
    reconnect(operator)
    operator.check_no_warning()
    workstation.run(f"cp both.pem {APPLICATION}/trust.pem")
    outdated = Writer(workstation, "outdated", APPLICATION, ANN)

    workstation.run(trust_new.text())
    application.set_file("trust.pem", f"{APPLICATION}/trust.pem")
    wait_for_all(operator, f"! {connect(outdated.name)}")
    workstation.wait_for("ostler status | grep CN=app")
    outdated.check_writes()
    operator.rolling_restart()
    outdated.check_locked_out()
    application.check_writes()


def rotate_the_quorum_secret(operator: Operator) -> None:
    file = operator.first.file("/etc/ostler/quorum-secret")
    old = file.read_text()
    for block in operator.blocks("credentials", "Rotate the quorum secret"):
        operator.workstation.run(block.text())
        operator.rolling_restart()
    assert old not in file.read_text()
    operator.check_no_warning()


def no_session_or_write_is_lost(operator: Operator) -> None:
    operator.application.finish()


def edit_users(operator: Operator, old: str, new: str) -> None:
    for host in operator.servers:
        host.file(USERS).write_text(fill(host.file(USERS).read_text(), {old: new}))


def reconnect(operator: Operator) -> None:
    """Makes the application present its credentials again."""
    application = operator.application
    connections = application.count("CONNECTED")
    connection = f"/zookeeper/ostler/connections/direct/{application.session}"
    operator.workstation.run(" || ".join(f"ostler shell {host.name}:2281 delete {connection}" for host in operator.servers))
    application.wait_for("CONNECTED", connections + 1)
    application.check_writes()


def wait_for_all(operator: Operator, check: str) -> None:
    """Waits until a check succeeds with each server as `$host`. The functions below return such checks."""
    for host in operator.servers:
        operator.workstation.wait_for(f"host={host.name}; {check}")


def log_in(user: str, password: str) -> str:
    return f"""(
        cp -rT {CLIENT} probe; sed -i 's/"ann"/"{user}"/; s/her password/{password}/' probe/jaas.conf
        ostler shell --client-configuration probe/client.properties $host:2281 whoami | grep 'sasl: {user}')"""


def connect(directory: str) -> str:
    return f"curl -fsS --cacert {CLIENT}/trust.pem --cert {directory}/keys.pem https://$host:8080/livez"


def presents_certificate(authority: str) -> str:
    presented = f"openssl s_client -connect $host:2281 -cert {CLIENT}/keys.pem 2>/dev/null | openssl x509"
    return f"{presented} | cmp - <(openssl x509 -in {authority}/servers/$host/keys.pem)"
