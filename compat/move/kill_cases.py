"""SIGKILL for each process in each state. Nothing may be lost, and the migration must still complete."""

from __future__ import annotations

import signal

from hosts import Deployment, Host
from move_commands import RESULTS, Command, perform, settle, start, state
from waiting import wait_for
from workload import Workload

# For each state: the commands that are completed first, and the command that is running at the kill.
STATES = {
    "none": ((), None),
    "following": (("check",), None),
    "cutting": (("check",), "cut"),
    "void": (("check", "cancel"), None),
    "trial": (("cut",), None),
    "leaving": (("cut",), "back"),
    "left": (("cut",), "back"),
    "finishing": (("cut",), "finish"),
    "done": (("cut", "finish"), None),
}
# The command that is started and killed in the states without a running one.
NEXT_COMMAND = {"none": "check", "following": "cut", "void": "cut", "trial": "finish", "done": "finish"}
# The states that a kill may lead to. Other states remain.
AFTER_KILL = {"following": ("void",), "cutting": ("trial", "void"), "leaving": ("left", "trial"), "finishing": ("done", "trial")}
# No JVM runs while Ostler serves.
KILLS = [
    (victim, name)
    for name in STATES
    for victim in ("guard", "jvm", "ostler", "command")
    if victim != "jvm" or name not in ("trial", "leaving", "finishing", "done")
]


def kill(victim: str, name: str, deployment: Deployment) -> str:
    """Kills a process on the leader's host."""
    start(deployment)
    workload = Workload(deployment, ("c", "kazoo"))
    completed, verb = STATES[name]
    workload.survive(*completed)
    host = deployment.leader()
    if name == "cutting":
        # A stopped guard does not kill its JVM, so the state lasts until the cut times out.
        host.service.send_signal(signal.SIGSTOP)
    command, seen = None, name
    if verb:
        command = Command(host, verb)
        # Nothing prolongs `leaving` and `finishing`, so the kill may be late. The summary reports the state that was seen.
        seen = wait_for(f"the state {name}", lambda: {name, RESULTS[verb]} & {state(host)}, poll_s=0.001).pop()

    if victim == "command":
        command = command or Command(host, NEXT_COMMAND[name])
        command.wait_for_progress()
        command.process.kill()
        command.wait()
        host.service.send_signal(signal.SIGCONT)
        perform(deployment, command.verb)
        reached = state(host)
    else:
        kill_and_restart(victim, host)
        allowed = (RESULTS[command.verb],) if command and command.wait() else AFTER_KILL.get(name, (name,))
        reached = settle(deployment, *allowed)
    workload.verify("the kill")

    if reached not in ("trial", "done"):
        workload.survive("cut")
    workload.survive("finish")
    return f"{seen} before and {reached} after the kill; {workload.summary()}"


def kill_and_restart(victim: str, host: Host) -> None:
    if victim == "guard":
        host.restart_service()
    elif victim == "ostler":
        host.kill()
        host.service.send_signal(signal.SIGCONT)
        host.launch()
    else:
        wait_for("a JVM", host.jvm)
        host.kill_jvm()
        host.service.send_signal(signal.SIGCONT)
        wait_for("the guard to exit, or a server", lambda: host.service.poll() is not None or host.serving())
        if host.service.poll() is not None:
            host.restart_service()
