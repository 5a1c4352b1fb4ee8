"""What a suite needs on the machine: found, or installed from the package registries by their ordinary clients.

Everything lands under `compat/.work` or `CACHE`; only Debian packages go to the system, and only when a tool is missing.
"""

import contextlib
import fcntl
import functools
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

COMPAT = Path(__file__).resolve().parent.parent
REPOSITORY = COMPAT.parent
WORK = COMPAT / ".work"
# For builds that do not depend on the checkout. .ci/lib.sh has the same directory.
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "ostler-tests"

ZOOKEEPER_VERSION = "3.9.6"

# apt-get fails if another suite is running it.
APT_GET = ["flock", "--close", "/var/lib/apt", "apt-get", "-qq"]

# Options for a JVM that shares a small machine with several others.
SMALL_JVM = ["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]

# The Debian package that brings a tool. Rust is not here: it comes with the repository's own instructions.
DEBIAN_PACKAGE = {
    "java": "default-jdk-headless",
    "javac": "default-jdk-headless",
    "keytool": "default-jdk-headless",
    "mvn": "maven",
    "go": "golang-go",
    "node": "nodejs",
    "npm": "npm",
    "gcc": "gcc",
    "openssl": "openssl",
    "clickhouse-server": "clickhouse-server",
    "ip": "iproute2",
    "crun": "crun",
    "skopeo": "skopeo",
    "readelf": "binutils",
    "strip": "binutils",
    "rpm": "rpm",
    "lintian": "lintian",
    "systemd-nspawn": "systemd-container",
}


class SetupError(Exception):
    """A suite cannot run on this machine; the text says what is missing and what to do."""


class Unavailable(SetupError):
    """What a suite needs does not exist for this machine; the run goes on without the suite, and says so."""


def tool(name):
    """Path of an executable, installed with apt-get if it is missing."""
    path = shutil.which(name)
    if path is None and name in DEBIAN_PACKAGE:
        apt_get(DEBIAN_PACKAGE[name])
        path = shutil.which(name)
    if path is None:
        raise SetupError(f"`{name}` is needed and is not on PATH")
    return path


def apt_get(*packages):
    """Installs Debian packages; needs root, and says so otherwise."""
    wanted = " ".join(packages)
    if shutil.which("apt-get") is None:
        raise SetupError(f"please install {wanted}: there is no apt-get here to do it")
    if os.geteuid() != 0:
        raise SetupError(f"please run as root, or first: apt-get install {wanted}")
    environment = dict(os.environ, DEBIAN_FRONTEND="noninteractive")
    note(f"apt-get install {wanted}")
    install = [*APT_GET, "-y", "--no-install-recommends", "install", *packages]
    if subprocess.run(install, env=environment, stdout=subprocess.DEVNULL).returncode != 0:
        run([*APT_GET, "update"], env=environment)
        run(install, env=environment)


def debian_program(name, package):
    """Path of a program that may be on PATH. Otherwise its Debian package is unpacked, for programs that a package would also
    start as a service."""
    path = shutil.which(name)
    if path is not None:
        return path
    if shutil.which("apt-get") is None:
        raise Unavailable(f"there is neither `{name}` nor apt-get here")

    def unpack(directory):
        download(directory, package)
        [archive] = directory.glob("*.deb")
        run(["dpkg", "-x", archive, directory])
        archive.unlink()

    program = once(WORK / "debian" / package, package, unpack) / "usr" / "bin" / name
    if not program.is_file():
        raise Unavailable(f"the package {package} has no `{name}`")
    return str(program)


def debian_packages(directory, *packages):
    """Debian's packages as files, in a directory of their own, for whoever looks at them without installing them here."""
    return once(directory, " ".join(packages), lambda directory: download(directory, *packages))


def download(directory, *packages):
    """Downloads Debian's packages into a directory."""
    note(f"apt-get download {' '.join(packages)}")
    command = [*APT_GET, "download", *packages]
    if subprocess.run(command, cwd=directory, capture_output=True).returncode != 0:
        try:
            run([*APT_GET, "update"])
            run(command, cwd=directory)
        except SetupError as error:
            raise Unavailable(f"please install {' '.join(packages)}: {str(error).splitlines()[-1]}") from error


def has_namespaces():
    """Whether this process may make namespaces: only root may, and in most containers not even root."""
    return subprocess.run(["unshare", "--mount", "--net", "--pid", "--fork", "true"], capture_output=True).returncode == 0


def has_debian_package(package):
    """Whether dpkg has the package installed."""
    if shutil.which("dpkg-query") is None:
        return False
    query = ["dpkg-query", "-W", "-f=${Status}", package]
    answer = subprocess.run(query, capture_output=True, text=True)
    return answer.returncode == 0 and "ok installed" in answer.stdout


def run(arguments, cwd=None, env=None, log=None):
    """Runs a set-up command; its output is shown only when it fails."""
    done = subprocess.run(
        [str(a) for a in arguments], cwd=cwd, env=env, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    if log is not None:
        Path(log).write_text(done.stdout)
    if done.returncode != 0:
        raise SetupError(f"`{' '.join(map(str, arguments))}` failed:\n{done.stdout[-4000:]}")
    return done.stdout


def note(text):
    """One progress line; results go to stdout, progress to stderr."""
    print(f"  .. {text}", file=sys.stderr, flush=True)


@contextlib.contextmanager
def exclusive(path: Path) -> Iterator[None]:
    """Waits until no other process or thread has locked this path, and locks it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with open(path.with_name(f".{path.name}.lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def once(directory, key, make):
    """Calls `make(directory)` unless it has already succeeded there for the same `key` (versions, lock files)."""
    directory = Path(directory)
    stamp = directory / ".compat-stamp"
    with exclusive(directory):
        if not stamp.is_file() or stamp.read_text() != key:
            shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir()
            make(directory)
            stamp.write_text(key)
    return directory


def maven_libraries(name, pom, *options):
    """Copies the dependencies of a POM to `lib` in a directory of `.work`; returns that directory."""
    java, maven = tool("java"), tool("mvn")

    def download(directory):
        note(f"mvn: {name} (java: {java})")
        # Maven 3.8 does not lock its repository. compat/java/build.sh takes the same lock.
        with exclusive(CACHE / "maven"):
            run([maven, "-B", "-q", "-f", pom, "dependency:copy-dependencies", f"-DoutputDirectory={directory}/lib", *options])

    return once(WORK / name, pom.read_text(), download)


def zookeeper_classpath(version=ZOOKEEPER_VERSION):
    """Java class path of Apache ZooKeeper, its runtime libraries and a logging set-up that writes to stderr."""
    pom = COMPAT / "lib" / "zookeeper" / "pom.xml"
    home = maven_libraries(f"zookeeper-{version}", pom, f"-Dzookeeper.version={version}")
    return os.pathsep.join([str(pom.parent), str(home / "lib" / "*")])


def build_c_client(sources, program):
    """Compiles a program that uses libzookeeper_mt."""
    compiler = tool("gcc")
    if not has_debian_package("libzookeeper-mt-dev"):
        apt_get("libzookeeper-mt-dev", "libc6-dev")
    flags = ["-std=gnu23", "-O1", "-g", "-Wall", "-Wextra", "-DTHREADED"]
    # Another suite may be starting the program.
    with exclusive(Path(program)):
        run([compiler, *flags, *sources, "-o", f"{program}.new", "-lzookeeper_mt", "-lpthread"])
        os.replace(f"{program}.new", program)


def python_environment(name, requirements):
    """A virtual environment holding exactly the packages of a requirements file; returns its directory."""

    def create(directory):
        note(f"pip: {requirements.parent.name}/{requirements.name}")
        try:
            run([sys.executable, "-m", "venv", directory / "venv"])
        except SetupError:
            apt_get("python3-venv")
            shutil.rmtree(directory / "venv", ignore_errors=True)
            run([sys.executable, "-m", "venv", directory / "venv"])
        run([directory / "venv" / "bin" / "pip", "-q", "install", "-r", requirements])

    return once(WORK / name, requirements.read_text() + sys.version, create) / "venv"


def node_modules():
    """The directory with node-zookeeper-client, for NODE_PATH."""
    node, npm = tool("node"), tool("npm")
    source = COMPAT / "node"

    def install(directory):
        note(f"npm ci (node: {node})")
        for file in ("package.json", "package-lock.json"):
            shutil.copy(source / file, directory)
        run([npm, "ci", "--no-audit", "--no-fund", "--ignore-scripts"], cwd=directory)

    return once(WORK / "node" / "modules", (source / "package-lock.json").read_text(), install) / "node_modules"


def target():
    """Where cargo builds this repository."""
    return Path(os.environ.get("CARGO_TARGET_DIR", REPOSITORY / "target")).resolve()


def example(name):
    """A program of this repository that is an example of a crate."""
    return target() / "debug" / "examples" / name


def build_example(name):
    """Builds an example with the profile and features of `cargo test --workspace`, to reuse the libraries of that build."""
    run([tool("cargo"), "build", "--quiet", "--profile", "test", "--workspace", "--example", name], cwd=REPOSITORY)


def kerberos_server():
    """Installs MIT's KDC for compat/kerberos/run, if it is missing."""
    if not all(os.path.exists(f"/usr/sbin/{name}") for name in ("krb5kdc", "kadmin.local")):
        apt_get("krb5-kdc", "krb5-admin-server")


def ostler_binary():
    """The file that `OSTLER_BIN` names, or else the release build of this repository, rebuilt if it is stale."""
    named = os.environ.get("OSTLER_BIN")
    if named:
        if not os.access(named, os.X_OK):
            raise SetupError(f"OSTLER_BIN={named} is not an executable file")
        return str(Path(named).resolve())
    return _release_build()


@functools.cache
def _release_build():
    """Brings the release build up to date, once per process. A program that was built with Kerberos keeps that feature."""
    binary = target() / "release" / "ostler"
    arguments = ["build", "--release", "--package", "ostler"]
    if binary.is_file() and b"libgssapi_krb5.so" in binary.read_bytes():
        arguments += ["--features", "gssapi"]
    note(f"cargo {' '.join(arguments)}")
    run([tool("cargo"), *arguments], cwd=REPOSITORY)
    return str(binary)
