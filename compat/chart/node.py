"""A node of Kubernetes in namespaces: pods with addresses that change, disks that stay, and names that resolve late.

A pod runs the command, environment and mounts of its manifest, as its user and on a root that it cannot write to.
"""

from __future__ import annotations

import base64
import itertools
import json
import os
import shutil
import signal
import subprocess
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from api import Api

# Of the node, from which the kubelet asks.
NODE = "10.244.0.1"
# How long a new pod has no name.
NAMED_AFTER_S = 1.0


def run(*arguments: str | Path) -> str:
    """Runs a program, which must succeed."""
    done = subprocess.run([str(argument) for argument in arguments], capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(map(str, arguments))}: {done.stderr.strip()}")
    return done.stdout


class Names:
    """The `/etc` of all pods, with a `hosts` file for a name server."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        directory.mkdir(parents=True)
        (directory / "nsswitch.conf").write_text("hosts: files\npasswd: files\ngroup: files\n")
        (directory / "passwd").write_text("root:x:0:0::/:/bin/sh\nserver:x:1000:1000::/:/bin/sh\n")
        self.lock = threading.Lock()
        self.known: dict[str, list[str]] = {}
        self.set("localhost", ["127.0.0.1"])

    def set(self, name: str, addresses: list[str]) -> None:
        """Gives a name these addresses, or none."""
        with self.lock:
            self.known[name] = addresses
            lines = [f"{address} {name}\n" for name, all_of_it in self.known.items() for address in all_of_it]
            fresh = self.directory / "hosts.next"
            fresh.write_text("".join(lines))
            fresh.rename(self.directory / "hosts")


class Root:
    """A root directory for programs: the machine's programs, and mounts of its own."""

    def __init__(self, directory: Path, names: Names, program: Path) -> None:
        self.directory = directory
        directory.mkdir(parents=True, exist_ok=True)
        run("mount", "-t", "tmpfs", "none", directory)
        for name in ("bin", "lib", "lib64", "sbin", "usr"):
            there = Path("/", name)
            if there.is_symlink():
                (directory / name).symlink_to(os.readlink(there))
            elif there.is_dir():
                self.bind(there, f"/{name}")
        self.bind(names.directory, "/etc")
        self.bind(Path("/dev"), "/dev")
        (directory / "proc").mkdir()
        (directory / "ostler").mkdir()
        shutil.copy(program, directory / "ostler" / "ostler")

    def bind(self, source: Path, place: str) -> None:
        """Mounts a directory."""
        target = Path(f"{self.directory}{place}")
        target.mkdir(parents=True, exist_ok=True)
        run("mount", "--bind", source, target)

    def close(self) -> None:
        """Unmounts everything."""
        run("umount", "--recursive", self.directory)


class Pod:
    """One run of a pod."""

    def __init__(self, node: Node, name: str, template: dict[str, Any]) -> None:
        self.node, self.name = node, name
        self.container = template["containers"][0]
        self.security = template["securityContext"]
        self.number = node.next_number()
        self.address = f"10.244.1.{self.number}"
        self.root = self.mounted(template)
        run("ip", "netns", "add", self.name)
        run("ip", "link", "add", f"veth{self.number}", "type", "veth", "peer", "name", "eth0", "netns", self.name)
        run("ip", "link", "set", f"veth{self.number}", "master", "pods", "up")
        run("ip", "-n", self.name, "address", "add", f"{self.address}/16", "dev", "eth0")
        for link in ("lo", "eth0"):
            run("ip", "-n", self.name, "link", "set", link, "up")
        self.environment = self.variables()
        self.user = ["setpriv", f"--reuid={self.security['runAsUser']}", f"--regid={self.security['runAsGroup']}", "--clear-groups"]
        self.user += ["--no-new-privs", "--bounding-set=-all", "--inh-caps=-all"]
        start = 'mount -t proc proc "$0/proc" && mount -o remount,bind,ro "$0" && exec chroot "$0" "$@"'
        inside = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "sh", "-c", start, str(self.root.directory)]
        command = ["ip", "netns", "exec", self.name, *inside, *self.user, *self.container["command"]]
        self.log = node.directory / f"{self.name}.log"
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(command, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        threading.Timer(NAMED_AFTER_S, self.tell_name).start()

    def mounted(self, template: dict[str, Any]) -> Root:
        """The root directory with the volumes of the manifest. What is claimed stays."""
        root = Root(self.node.directory / "root" / self.name, self.node.names, self.node.program)
        volumes = {volume["name"]: volume for volume in template["volumes"]}
        for mount in self.container["volumeMounts"]:
            volume = volumes.get(mount["name"], {"persistentVolumeClaim": {}})
            directory = self.node.directory / "volumes" / f"{self.name}-{mount['name']}"
            if "persistentVolumeClaim" not in volume:
                shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir(parents=True, exist_ok=True)
            os.chown(directory, self.security["runAsUser"], self.security["fsGroup"])
            secret, settings = volume.get("secret", {}), volume.get("configMap", {})
            files = self.node.secrets.get(secret.get("secretName"), {}) | self.node.config_maps.get(settings.get("name"), {})
            for name, text in files.items():
                (directory / name).write_text(text)
                os.chown(directory / name, 0, self.security["fsGroup"])
                (directory / name).chmod(secret.get("defaultMode", 0o644))
            root.bind(directory, mount["mountPath"])
        root.bind(self.node.account, "/var/run/secrets/kubernetes.io/serviceaccount")
        return root

    def variables(self) -> dict[str, str]:
        """The environment of the manifest, and what every pod has."""
        found = {"PATH": "/ostler:/usr/sbin:/usr/bin:/sbin:/bin", "HOSTNAME": self.name}
        found |= {"KUBERNETES_SERVICE_HOST": NODE, "KUBERNETES_SERVICE_PORT": str(self.node.api_port)}
        fields = {"metadata.name": self.name, "metadata.labels['topology.kubernetes.io/zone']": "one"}
        for variable in self.container.get("env", []):
            found[variable["name"]] = variable["value"] if "value" in variable else fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
        return found

    @property
    def host(self) -> str:
        """Its name in the headless service."""
        return f"{self.name}.{self.node.stateful_set['spec']['serviceName']}.default.svc"

    def tell_name(self) -> None:
        """What a name server learns after a while."""
        if self.process.poll() is None:
            self.node.names.set(self.host, [self.address])

    def probe(self, name: str) -> bool:
        """Asks as the kubelet does: from the node, at the address of the pod."""
        wanted = self.container[name]["httpGet"]
        port = next(port["containerPort"] for port in self.container["ports"] if port["name"] == wanted["port"])
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(f"http://{self.address}:{port}{wanted['path']}", timeout=self.container[name]["timeoutSeconds"]):
                return True
        except OSError:
            return False

    def first_process(self) -> int:
        """The container's process 1, by its number outside."""
        outside = self.process.pid
        return int(Path(f"/proc/{outside}/task/{outside}/children").read_text().split()[0])

    def call(self, *command: str) -> subprocess.CompletedProcess[str]:
        """Runs a program in the container."""
        target = ["nsenter", "--target", str(self.first_process()), "--mount", "--net", "--pid", "--root", "--wd", "--"]
        return subprocess.run([*target, *self.user, *command], env=self.environment, capture_output=True, text=True, check=False)

    def stop(self) -> None:
        """Ends the pod as Kubernetes does."""
        hook = self.call(*self.container["lifecycle"]["preStop"]["exec"]["command"])
        with open(self.log, "a") as log:
            log.write(hook.stdout + hook.stderr)
        os.kill(self.first_process(), signal.SIGTERM)
        try:
            self.process.wait(30)
        finally:
            self.clear_away()

    def kill(self) -> None:
        """What the loss of a node does."""
        os.kill(self.first_process(), signal.SIGKILL)
        self.process.wait(30)
        self.clear_away()

    def clear_away(self) -> None:
        """Removes everything but the disk and the log."""
        self.process.kill()
        self.process.wait()
        self.node.names.set(self.host, [])
        run("ip", "netns", "delete", self.name)
        self.root.close()


class Node:
    """The pods of one StatefulSet, and what they need of Kubernetes."""

    def __init__(self, directory: Path, documents: list[dict[str, Any]], program: Path, account: Path, api: Api) -> None:
        self.directory, self.program, self.account, self.api_port = directory, program, account, api.port
        self.documents = {document["kind"]: document for document in documents}
        self.stateful_set = self.documents["StatefulSet"]
        api.stateful_set = self.stateful_set
        self.config_maps = {document["metadata"]["name"]: document["data"] for document in documents if document["kind"] == "ConfigMap"}
        self.secrets = {
            document["metadata"]["name"]: {name: base64.b64decode(value).decode() for name, value in document["data"].items()}
            for document in documents
            if document["kind"] == "Secret"
        }
        self.service = f"{self.stateful_set['metadata']['name']}.default.svc"
        self.names = Names(directory / "etc")
        self.numbers = itertools.count(2)
        self.pods: dict[int, Pod] = {}

    def next_number(self) -> int:
        """No address comes twice."""
        return next(self.numbers)

    def server(self, ordinal: int) -> Pod:
        """Starts a pod of the StatefulSet."""
        return Pod(self, f"{self.stateful_set['metadata']['name']}-{ordinal}", self.stateful_set["spec"]["template"]["spec"])

    def scale(self, replicas: int) -> None:
        """What `kubectl scale` leads to: the number changes, new pods start, and others end at the same time."""
        self.stateful_set["spec"]["replicas"] = replicas
        self.serve([pod for ordinal, pod in self.pods.items() if ordinal < replicas])
        for ordinal in range(replicas):
            if ordinal not in self.pods:
                self.pods[ordinal] = self.server(ordinal)
        leaving = [self.pods.pop(ordinal) for ordinal in sorted(self.pods) if ordinal >= replicas]
        threads = [threading.Thread(target=pod.stop) for pod in leaving]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    def restart(self, ordinal: int, kill: bool = False) -> None:
        """The pod comes back with another address."""
        if kill:
            self.pods[ordinal].kill()
        else:
            self.serve([pod for other, pod in self.pods.items() if other != ordinal])
            self.pods[ordinal].stop()
        self.pods[ordinal] = self.server(ordinal)

    def wait_until_ready(self, limit_s: float = 60) -> None:
        """Waits for the readiness probe of each pod; the service then leads to all of them."""
        until = time.monotonic() + limit_s
        while waiting := [pod.name for pod in self.pods.values() if not pod.probe("readinessProbe")]:
            if time.monotonic() > until:
                raise RuntimeError(f"not ready after {limit_s:g} s: {', '.join(waiting)}")
            time.sleep(0.1)
        self.serve(list(self.pods.values()))

    def serve(self, pods: list[Pod]) -> None:
        """The service leads to these pods: those that are ready and do not end."""
        self.names.set(self.service, [pod.address for pod in pods])

    def members(self) -> list[int]:
        """The servers of the ensemble, as one of them tells."""
        told = next(iter(self.pods.values())).call("ostler", "config", "--json")
        if told.returncode:
            raise RuntimeError(told.stderr)
        return [server["id"] for server in json.loads(told.stdout)["servers"]]

    def close(self) -> None:
        """Ends everything at once."""
        for pod in self.pods.values():
            pod.clear_away()
        self.pods.clear()
