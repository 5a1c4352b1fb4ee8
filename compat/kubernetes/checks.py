"""Follows docs/manual/kubernetes.md on the cluster of `run`, in a namespace with the pod security level "restricted".

Each check continues with the state that the previous one has left.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

REPOSITORY = Path(__file__).resolve().parents[2]
CHART = str(REPOSITORY / "packaging" / "chart" / "ostler")
VALUES = ("--set", "backup.to=s3://bucket/prefix,backup.secret=ostler-bucket")
TIMEOUT_S = 180


def attempt(*command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Runs a command that may fail."""
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=2 * TIMEOUT_S, check=False)


def call(*command: str, stdin: str = "") -> str:
    """Runs a command that must succeed, and returns its output."""
    done = attempt(*command, stdin=stdin)
    assert done.returncode == 0, f"{' '.join(command)}: {done.stdout}{done.stderr}"
    return done.stdout


def until(description: str, condition: Callable[[], bool]) -> None:
    """Polls a condition."""
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"timeout: {description}"
        time.sleep(1)


def in_pod(ordinal: int, *command: str) -> list[str]:
    """The command line that runs a command in a server's pod."""
    return ["kubectl", "exec", f"ostler-{ordinal}", "--", *command]


def shell(ordinal: int, *words: str) -> str:
    """Runs a command of `ostler shell` on a server."""
    return call(*in_pod(ordinal, "ostler", "shell", "127.0.0.1:2181", *words)).strip()


def wait_for_ensemble(replicas: int) -> None:
    """Waits until exactly that many pods exist, are ready, and are the voting members."""

    def is_complete() -> bool:
        pods = json.loads(call("kubectl", "get", "pods", "--selector", "app.kubernetes.io/component=server", "--output", "json"))["items"]
        if [pod["status"].get("containerStatuses", [{}])[0].get("ready") for pod in pods] != [True] * replicas:
            return False
        if not replicas:
            return True
        config = attempt(*in_pod(0, "ostler", "shell", "127.0.0.1:2181", "get", "/zookeeper/config")).stdout
        return sorted(re.findall(r"^server\.(\d+)=.*:participant", config, re.MULTILINE)) == [str(n + 1) for n in range(replicas)]

    until(f"an ensemble of {replicas}", is_complete)


def scale(replicas: int) -> None:
    """Scales the StatefulSet, and waits for the result."""
    call("kubectl", "scale", "statefulset", "ostler", f"--replicas={replicas}")
    wait_for_ensemble(replicas)


def expect_value(value: str, replicas: int = 3) -> None:
    """Every server has this value in /value."""
    for ordinal in range(replicas):
        shell(ordinal, "sync", "/")
        found = shell(ordinal, "get", "/value")
        assert found == value, f"ostler-{ordinal} has {found!r}, not {value!r}"


def back_up(value: str) -> str:
    """Writes /value and overwrites it. Returns a time between the two writes, once the bucket has both."""
    shell(0, "set", "/value", value)
    moment = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"
    shell(0, "set", "/value", f"after-{value}")
    show = in_pod(0, "ostler", "snapshot", "show", "s3://bucket/prefix", "/value")
    until("the backup of the last write", lambda: f"after-{value}" in attempt(*show).stdout)
    return moment


def manifest(kind: str) -> str:
    """The YAML block of the manual that has this kind."""
    blocks: list[str] = re.findall(r"```yaml\n(.*?)```", (REPOSITORY / "docs" / "manual" / "kubernetes.md").read_text(), re.DOTALL)
    [block] = [block for block in blocks if f"\nkind: {kind}\n" in block]
    return block


def restore(moment: str) -> tuple[str, str]:
    """Runs the manual's restore pod. Returns its final phase and its log."""
    image = call("kubectl", "get", "statefulset", "ostler", "--output", "jsonpath={.spec.template.spec.containers[0].image}")
    pod = re.sub(r"\d{4}-\d\d-\d\dT[\d:]+Z", moment, manifest("Pod").replace("REGISTRY/ostler:VERSION", image))
    call("kubectl", "create", "--filename", "-", stdin=pod)
    phase = ("kubectl", "get", "pod", "restore", "--output", "jsonpath={.status.phase}")
    until("the end of the restore pod", lambda: call(*phase) in ("Succeeded", "Failed"))
    result = call(*phase), call("kubectl", "logs", "restore")
    call("kubectl", "delete", "pod", "restore")
    return result


def restore_ensemble(moment: str) -> None:
    """The steps of the manual from the restore pod on."""
    phase, log = restore(moment)
    assert phase == "Succeeded", log
    call("kubectl", "delete", "--ignore-not-found", "pvc", *(f"data-ostler-{ordinal}" for ordinal in range(1, 5)))
    scale(3)


def install() -> None:
    call("kubectl", "create", "namespace", "restricted")
    call("kubectl", "label", "namespace", "restricted", "pod-security.kubernetes.io/enforce=restricted")
    call("kubectl", "config", "set-context", "--current", "--namespace", "restricted")
    variables = {name: os.environ[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")}
    variables |= {"AWS_ENDPOINT_URL": "http://10.0.0.1:9000", "AWS_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true"}
    call("kubectl", "create", "secret", "generic", "ostler-bucket", *(f"--from-literal={key}={value}" for key, value in variables.items()))
    call("helm", "install", "ostler", CHART, *VALUES)
    wait_for_ensemble(3)
    shell(1, "create", "/value", "first")
    expect_value("first")


def scale_up_and_down() -> None:
    for replicas in (1, 5, 1, 3):
        scale(replicas)
        expect_value("first", replicas)


def heal() -> None:
    call("kubectl", "delete", "pods", "--selector", "app.kubernetes.io/component=server")
    wait_for_ensemble(3)
    call("kubectl", "delete", "pvc", "data-ostler-0", "--wait=false")
    call("kubectl", "delete", "pod", "ostler-0")
    wait_for_ensemble(3)
    expect_value("first")


def rolling_upgrade() -> None:
    call("helm", "upgrade", "ostler", CHART, *VALUES, "--set", "extraConfig=maxClientCnxns=123")
    call("kubectl", "rollout", "status", "statefulset", "ostler", f"--timeout={TIMEOUT_S}s")
    wait_for_ensemble(3)
    for ordinal in range(3):
        assert "maxClientCnxns=123" in call(*in_pod(ordinal, "cat", "/conf/zoo.cfg"))
    expect_value("first")


def reinstall() -> None:
    call("helm", "uninstall", "ostler")
    wait_for_ensemble(0)
    call("helm", "install", "ostler", CHART, *VALUES)
    wait_for_ensemble(3)
    expect_value("first")


def restore_over_existing_volumes() -> None:
    moment = back_up("second")
    scale(0)
    phase, log = restore("2001-01-01T00:00Z")
    assert phase == "Failed", log
    restore_ensemble(moment)
    expect_value("second")
    # The failed attempt has moved nothing, and the other one has kept the old data.
    assert len(call(*in_pod(0, "sh", "-c", "ls -d /data/before-restore-*")).split()) == 1


def restore_without_volumes() -> None:
    moment = back_up("third")
    call("helm", "uninstall", "ostler")
    wait_for_ensemble(0)
    call("kubectl", "delete", "pvc", "--all")
    call("helm", "install", "ostler", CHART, *VALUES, "--set", "replicas=0")
    call("kubectl", "create", "--filename", "-", stdin=manifest("PersistentVolumeClaim"))
    restore_ensemble(moment)
    expect_value("third")
    shell(2, "set", "/value", "fourth")
    expect_value("fourth")


def main() -> int:
    for check in (install, scale_up_and_down, heal, rolling_upgrade, reinstall, restore_over_existing_volumes, restore_without_volumes):
        try:
            check()
        except (AssertionError, subprocess.TimeoutExpired) as error:
            print(f"not ok {check.__name__}: {error}")
            logs = ("logs", "--selector", "app.kubernetes.io/component=server", "--prefix", "--tail", "30")
            for words in (("get", "pods,pvc"), ("events", "--types", "Warning"), logs):
                print(attempt("kubectl", *words).stdout)
            return 1
        print(f"ok {check.__name__}", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
