"""The image as an archive: an OCI image layout that is also what `docker save` writes."""

from __future__ import annotations

import datetime
import gzip
import hashlib
import io
import json
import tarfile
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from pathlib import Path

    from files import Files

OCI = "application/vnd.oci.image"


def write(output: Path, layers: list[Files], settings: dict[str, Any], architecture: str, tags: list[str], created: int) -> int:
    """Writes it, and returns the size."""
    blobs: dict[str, bytes] = {}

    def blob(content: bytes, media_type: str) -> dict[str, Any]:
        digest = hashlib.sha256(content).hexdigest()
        blobs[digest] = content
        return {"mediaType": f"{OCI}.{media_type}", "digest": f"sha256:{digest}", "size": len(content)}

    archives = [layer.tar() for layer in layers]
    described = [blob(gzip.compress(content, 9, mtime=0), "layer.v1.tar+gzip") for content in archives]
    time = datetime.datetime.fromtimestamp(created, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    config = {
        "architecture": architecture,
        "os": "linux",
        "created": time,
        "config": settings,
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(content).hexdigest()}" for content in archives]},
        "history": [{"created": time, "created_by": "packaging/image/build"} for _ in layers],
    }
    described_config = blob(_json(config), "config.v1+json")
    manifest = {"schemaVersion": 2, "mediaType": f"{OCI}.manifest.v1+json", "config": described_config, "layers": described}
    described_manifest = blob(_json(manifest), "manifest.v1+json")
    platform = {"architecture": architecture, "os": "linux"}

    def named(tag: str) -> dict[str, Any]:
        names = {"io.containerd.image.name": full_name(tag), "org.opencontainers.image.ref.name": with_version(tag).rpartition(":")[2]}
        return {**described_manifest, "platform": platform, "annotations": names}

    index = {"schemaVersion": 2, "mediaType": f"{OCI}.index.v1+json", "manifests": [named(tag) for tag in tags]}
    paths = {digest: f"blobs/sha256/{digest}" for digest in blobs}

    def path(description: dict[str, Any]) -> str:
        return paths[description["digest"].partition(":")[2]]

    repository_tags = [with_version(tag) for tag in tags]
    docker = [{"Config": path(described_config), "RepoTags": repository_tags, "Layers": [path(layer) for layer in described]}]
    members = {"oci-layout": _json({"imageLayoutVersion": "1.0.0"}), "index.json": _json(index), "manifest.json": _json(docker)}
    members.update({paths[digest]: content for digest, content in blobs.items()})
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.USTAR_FORMAT) as tar:
        for name, content in sorted(members.items()):
            info = tarfile.TarInfo(name)
            info.size = len(content)
            tar.addfile(info, io.BytesIO(content))
    output.write_bytes(buffer.getvalue())
    return len(buffer.getvalue())


def with_version(tag: str) -> str:
    """The tag with `:latest` if it has no version. A colon before the last slash belongs to a registry's port."""
    return tag if ":" in tag.rpartition("/")[2] else f"{tag}:latest"


def full_name(tag: str) -> str:
    """The name under which containerd looks an image up, by Docker's rules for short names."""
    first, slash, rest = with_version(tag).partition("/")
    if slash and (first == "localhost" or "." in first or ":" in first):
        registry, path = first, rest
    else:
        registry, path = "docker.io", first + slash + rest
    return f"{registry}/library/{path}" if registry == "docker.io" and "/" not in path else f"{registry}/{path}"


def _json(value: object) -> bytes:
    return json.dumps(value, sort_keys=True, separators=(",", ":")).encode()
