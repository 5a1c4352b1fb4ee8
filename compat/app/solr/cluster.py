"""Two SolrCloud nodes with a replicated collection. Every acknowledged document is counted."""

from __future__ import annotations

import http.client
import json
import shutil
import threading
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

import servers
from java_application import JavaApplication
from waiting import wait_for

SUMMARY = "SolrCloud 8.11.4: a collection with a replica on each of two nodes"
RETURNS_TO_SESSIONS = True

NODES = 2
REQUEST_LIMIT_S = 60
DOCUMENT_INTERVAL_S = 0.1
DOCUMENTS_PER_COLLECTION = 50

SOLR = JavaApplication("solr")
prepare = SOLR.prepare


def request(port: int, path: str, body: object = None) -> Any:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=REQUEST_LIMIT_S)) as connection:
        connection.request(
            "POST" if body else "GET", f"/solr/{path}", json.dumps(body) if body else None, {"Content-Type": "application/json"}
        )
        response = connection.getresponse()
        if response.status != http.HTTPStatus.OK:
            raise OSError(f"Solr answered {path} with {response.status}: {response.read(500)!r}")
        return json.load(response)


class Cluster:
    def __init__(self, work: Path, coordination: str) -> None:
        self.work, self.coordination = work, coordination
        self.ports = servers.free_ports(NODES)
        self.stack, self.ending = ExitStack(), threading.Event()
        self.acknowledged: set[str] = set()
        self.sent = 0
        self.load = threading.Thread(target=self._write, daemon=True)

    def paths(self) -> dict[str, str]:
        """The ephemeral znode of each member."""
        return {f"node-{port}": f"/live_nodes/127.0.0.1:{port}_solr" for port in self.ports}

    def start(self) -> None:
        for port in self.ports:
            self._start_node(port)
        self._create_collection("records", f"replicationFactor={NODES}")
        self.load.start()

    def finish(self) -> tuple[list[str], dict[str, int]]:
        """Ends the load. Returns problems and figures. Raises an error if a node no longer accepts documents."""
        self.ending.set()
        self.load.join()
        problems = []
        for port in self.ports:
            self._add_document(port, "?commit=true")
            found = request(port, f"records/select?q=*:*&fl=id&distrib=false&rows={self.sent}")["response"]["docs"]
            if lost := self.acknowledged - {document["id"] for document in found}:
                problems.append(f"node-{port} lacks {len(lost)} acknowledged documents")
        return problems, {"documents sent": self.sent, "documents acknowledged": len(self.acknowledged)}

    def stop(self) -> None:
        self.ending.set()
        self.stack.close()

    def _start_node(self, port: int) -> None:
        home = self.work / f"node-{port}"
        home.mkdir()
        shutil.copy(SOLR.source / "solr.xml", home)
        log = home / "server.log"
        SOLR.start(self.stack, log, f"-DzkHost={self.coordination}", "Node", home, port, SOLR.source / "conf")
        wait_for(f"Solr to start; see {log}", lambda: "node started" in log.read_text())

    def _create_collection(self, name: str, options: str) -> None:
        request(self.ports[0], f"admin/collections?action=CREATE&name={name}&collection.configName=records&numShards=1&{options}")

    def _add_document(self, port: int, options: str = "") -> None:
        self.sent += 1
        request(port, f"records/update{options}", [{"id": str(self.sent)}])
        self.acknowledged.add(str(self.sent))

    def _write(self) -> None:
        while not self.ending.wait(DOCUMENT_INTERVAL_S):
            # Solr may refuse requests while it is disconnected.
            with suppress(OSError):
                self._add_document(self.ports[self.sent % NODES])
                if self.sent % DOCUMENTS_PER_COLLECTION == 0:
                    self._create_collection(f"empty-{self.sent}", "createNodeSet=EMPTY")
