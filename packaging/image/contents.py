"""What is in the image: a few programs of Debian, then Ostler with the names that people call ZooKeeper by."""

from __future__ import annotations

from fnmatch import fnmatch
from typing import TYPE_CHECKING

from files import Files

if TYPE_CHECKING:
    from pathlib import Path

    from debian import Package

# Of each package, the files that are needed. Licences come along.
PACKAGES = {
    "base-files": ["usr/lib/os-release", "usr/share/common-licenses/*"],
    "bash-static": ["usr/bin/bash-static"],
    # Not busybox-static: its shell and its `timeout` would run its own nc, which lacks options that probes use.
    "busybox": ["usr/bin/busybox"],
    "ca-certificates": ["usr/share/ca-certificates/*.crt"],
    "libbsd0": ["usr/lib/*/libbsd.so.*"],
    "libc6": [
        *(f"usr/lib/*/{name}" for name in ("ld-linux-*.so.*", "libc.so.6", "libm.so.6", "libresolv.so.2")),
        "usr/lib*/ld-linux-*.so.*",
    ],
    "libcap-ng0": ["usr/lib/*/libcap-ng.so.*"],
    "libgcc-s1": ["usr/lib/*/libgcc_s.so.1"],
    "libmd0": ["usr/lib/*/libmd.so.*"],
    "libssl3": ["usr/lib/*/libssl.so.3", "usr/lib/*/libcrypto.so.3"],
    "netcat-openbsd": ["usr/bin/nc.openbsd"],
    # For probes of the TLS port.
    "openssl": ["usr/bin/openssl"],
    "util-linux": ["usr/bin/setpriv"],
    # MIT Kerberos, with the libraries that it links to.
    "libcom-err2": ["usr/lib/*/libcom_err.so.*"],
    "libgssapi-krb5-2": ["usr/lib/*/libgssapi_krb5.so.*"],
    "libk5crypto3": ["usr/lib/*/libk5crypto.so.*"],
    "libkeyutils1": ["usr/lib/*/libkeyutils.so.*"],
    "libkrb5-3": ["usr/lib/*/libkrb5.so.*"],
    "libkrb5support0": ["usr/lib/*/libkrb5support.so.*"],
}
# Commands of busybox that scripts in charts and people in a container call.
COMMANDS = """
[ ash awk base64 basename cat chmod chown clear cmp cp cut date dd df diff dirname dmesg du echo env expr false find free grep egrep
fgrep gunzip gzip head hexdump hostname id ip kill killall less ln ls md5sum mkdir mktemp more mount mv netstat nproc nslookup od pidof
ping printf ps pwd readlink realpath rm rmdir sed seq setsid sh sha256sum sleep sort stat strings sync tail tar tee telnet test time
timeout top touch tr true tty umount uname uniq uptime vi watch wc wget which whoami xargs xxd yes zcat
"""
# With the directories of usr merged, as Debian has them.
MERGED = ("bin", "sbin", "lib", "lib64")
PASSWD = "root:x:0:0:root:/root:/bin/bash\nzookeeper:x:1000:1000::/data:/bin/bash\nnobody:x:65534:65534:nobody:/nonexistent:/bin/false\n"
GROUP = "root:x:0:\nzookeeper:x:1000:\nnogroup:x:65534:\n"

# See bin/mounts.sh.
UNNAMED_VOLUME = "Copied from the image, as into an unnamed volume. Remove this file if the directory outlives the container.\n"

HOME = "apache-zookeeper-3.9.6-bin"
# Bitnami's names for what the official image has elsewhere. Relative, so that volumes land in the right place.
BITNAMI = {
    "opt/bitnami/zookeeper/bin": f"../../../{HOME}/bin",
    "opt/bitnami/zookeeper/conf": "../../../conf",
    "opt/bitnami/zookeeper/logs": "../../../logs",
    "opt/bitnami/scripts/zookeeper/entrypoint.sh": f"../../../../{HOME}/bin/docker-entrypoint.sh",
    "opt/bitnami/scripts/zookeeper/run.sh": f"../../../../{HOME}/bin/run.sh",
    "opt/bitnami/scripts/zookeeper/healthcheck.sh": f"../../../../{HOME}/bin/healthcheck.sh",
    "entrypoint.sh": f"{HOME}/bin/docker-entrypoint.sh",
    "run.sh": f"{HOME}/bin/run.sh",
}


def base(packages: list[Package]) -> Files:
    """The layer that seldom changes."""
    files = Files()
    for name in MERGED:
        files.directory(f"usr/{name}")
        files.link(name, f"usr/{name}")
    authorities = []
    for package in packages:
        wanted = [*PACKAGES.get(package.name, []), f"usr/share/doc/{package.name}/copyright"]
        for path, (kind, mode, content) in package.entries.items():
            if not any(fnmatch(path, pattern) for pattern in wanted):
                continue
            if fnmatch(path, "*.crt"):
                authorities.append(content.rstrip() + b"\n")
            else:
                files.directory(path.rpartition("/")[0])
                files.entries[path] = (kind, mode, content)
        # Scanners for vulnerabilities look here.
        files.file(f"var/lib/dpkg/status.d/{package.name}", package.control)
    files.file("etc/ssl/certs/ca-certificates.crt", b"".join(authorities))
    for name in COMMANDS.split():
        files.link(f"usr/bin/{name}", "busybox")
    for name, target in {"bash": "bash-static", "nc": "nc.openbsd", "netcat": "nc.openbsd"}.items():
        files.link(f"usr/bin/{name}", target)
    # bin/openssl stands in front of it.
    files.directory("usr/libexec")
    files.entries["usr/libexec/openssl"] = files.entries.pop("usr/bin/openssl")
    files.file("usr/lib/ssl/openssl.cnf", b"")
    files.link("etc/os-release", "../usr/lib/os-release")
    files.file("etc/passwd", PASSWD.encode())
    files.file("etc/group", GROUP.encode())
    files.file("etc/nsswitch.conf", b"hosts: files dns\n")
    for name in ("dev", "proc", "sys", "root"):
        files.directory(name)
    # Kerberos rejects a krb5.conf that includes a missing directory, and Red Hat's includes this one.
    files.directory("etc/krb5.conf.d")
    # For its replay cache.
    files.directory("var/tmp", 0o1777)
    return files


def own(program: bytes, libraries: str, repository: Path) -> Files:
    """The layer with Ostler. `libraries` has the licences of what the program is linked with."""
    files = Files()
    files.file("usr/local/bin/ostler", program, 0o755)
    for name in ("LICENSE-APACHE", "LICENSE-MIT"):
        files.file(f"usr/share/doc/ostler/{name}", (repository / name).read_bytes())
    files.file("usr/share/doc/ostler/LIBRARIES", libraries.encode())
    for script in sorted((repository / "packaging" / "image" / "bin").iterdir()):
        files.file(f"{HOME}/bin/{script.name}", script.read_bytes(), 0o755)
    files.link("docker-entrypoint.sh", f"{HOME}/bin/docker-entrypoint.sh")
    for path, target in BITNAMI.items():
        files.link(path, target)
    # Any user may write here, until the server owns it.
    for name in ("conf", "data", "datalog", "logs", "tmp"):
        files.directory(name, 0o1777)
    for name in ("data", "datalog"):
        files.file(f"{name}/.unnamed-volume", UNNAMED_VOLUME.encode())
    files.directory("bitnami")
    return files
