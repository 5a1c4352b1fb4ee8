# Functions shared by the scripts in this directory. Source it from the root of the repository.

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# For tools and earlier releases, which do not depend on the checkout. compat/lib/toolchain.py has the same directory.
cache=${XDG_CACHE_HOME:-$HOME/.cache}/ostler-tests
# Shortens the build of the tests. sccache would take this wrapper for the compiler, and fail. If a configuration file of Cargo selects
# sccache, set RUSTC_WORKSPACE_WRAPPER to the empty string.
if [ -z "${RUSTC_WRAPPER:-}${CARGO_BUILD_RUSTC_WRAPPER:-}" ]; then
    export RUSTC_WORKSPACE_WRAPPER=${RUSTC_WORKSPACE_WRAPPER-$PWD/.ci/rustc-wrapper}
fi

# need PROGRAM PACKAGE...: installs the Debian packages if the program is missing.
need() {
    local program=$1
    shift
    command -v "$program" >/dev/null && return
    if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
        echo "$program not found: install $*" >&2
        exit 1
    fi
    echo "installing $*"
    # apt-get fails if another step is running it.
    flock --close /var/lib/apt apt-get update -qq && DEBIAN_FRONTEND=noninteractive flock --close /var/lib/apt apt-get install -y -qq "$@" >/dev/null
}

# from_conda DIRECTORY PACKAGE...: installs conda-forge packages in the directory, unless they are installed already, and puts their
# programs first on PATH.
from_conda() {
    local directory=$1
    shift
    if [ "$(cat "$directory/packages" 2>/dev/null)" != "$*" ]; then
        echo "installing $* from conda-forge"
        rm -rf "$directory"
        micromamba create --quiet --yes --prefix "$directory" --override-channels --channel conda-forge "$@" || return
        echo "$*" >"$directory/packages"
    fi
    PATH=$directory/bin:$PATH
}

# package_crates [OPTION...]: runs `cargo package` for the published crates.
package_crates() {
    local directory unpublished=()
    for directory in testing/*/; do unpublished+=(--exclude "ostler-$(basename "$directory")"); done
    cargo package --workspace "${unpublished[@]}" --no-verify --allow-dirty --quiet "$@"
}
