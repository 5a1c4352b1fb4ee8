# Sourced by the other scripts: where things are in the image. Its counterpart on a host is packaging/packages/zkEnv.sh.
. zkCommon.sh

is_image=1
program=ostler

value_of() { eval "printf '%s\n' \"\${$1:-}\""; }

is_set() { eval "[ -n \"\${$1:-}\" ]"; }

# Whether ZOO_IGNORE has this variable or path.
is_ignored() { case ",$(printf '%s' "${ZOO_IGNORE:-}" | sed 's/ *, */,/g')," in *",$1,"*) return 0 ;; *) return 1 ;; esac; }

# The server itself refuses a restriction in a variable that it does not read.
for name in $(env | sed -nE 's/^([A-Za-z_][A-Za-z0-9_]*)=.*/\1/p'); do
    case $name in JVMFLAGS | SERVER_JVMFLAGS | OSTLER_* | JAVA_TOOL_OPTIONS | JDK_JAVA_OPTIONS | _JAVA_OPTIONS) continue ;; esac
    if [ -n "${ZOO_IGNORE:-}" ] && is_ignored "$name"; then
        case $(value_of "$name") in *-D*) unset "$name" ;; esac
    fi
done

# Kubernetes describes each service to each container, and Docker each link. One named zoo or zookeeper gives such variables.
is_link_of_a_service() {
    case $1 in
    *_SERVICE_HOST | *_SERVICE_PORT | *_SERVICE_PORT_* | *_PORT_[0-9]*_TCP* | *_PORT_[0-9]*_UDP* | *_PORT_[0-9]*_SCTP* | *_ENV_*) return 0 ;;
    *_PORT) case $(value_of "$1") in *://*) return 0 ;; esac ;;
    *_NAME) case $(value_of "$1") in /*/*) return 0 ;; esac ;;
    esac
    return 1
}

# Tests without a container give a table of their own.
mountinfo=${OSTLER_TEST_MOUNTINFO:-/proc/self/mountinfo}

is_volume() { awk -v path="$1" '$5 == path {found = 1} END {exit !found}' "$mountinfo"; }

is_for_bitnami() {
    [ "${ZOO_DATA_DIR#/bitnami/}" != "$ZOO_DATA_DIR" ] || [ -n "${ALLOW_ANONYMOUS_LOGIN:-}${ZOO_ENABLE_AUTH:-}${ZOO_SERVER_ID:-}" ]
}

: "${ZOO_CONF_DIR:=/conf}" "${ZOO_DATA_DIR:=/data}" "${ZOO_DATA_LOG_DIR:=/datalog}" "${ZOO_LOG_DIR:=/logs}" "${ZOOCFGDIR:=/conf}"
if [ "$ZOOCFGDIR" = /conf ]; then ZOOCFGDIR=$ZOO_CONF_DIR; fi
# Where Bitnami's image has its volume, and its data in it. Data in /data stays in use: 0.2.0 did not know every such mount.
if [ "$ZOO_DATA_DIR" = /data ] && { is_volume /bitnami || is_volume /bitnami/zookeeper || is_volume /bitnami/zookeeper/data; }; then
    if [ -e /bitnami/zookeeper/data/ostler ] || { [ ! -e /data/ostler ] && [ ! -e /data/version-2 ]; }; then
        ZOO_DATA_DIR=/bitnami/zookeeper/data
    fi
fi
export ZOO_CONF_DIR ZOO_DATA_DIR ZOO_DATA_LOG_DIR ZOO_LOG_DIR ZOOCFGDIR

# Where configurations are made if nothing can be written beside zoo.cfg, as with a read-only root.
spare_directory=$ZOO_DATA_DIR/conf

# (Not every shell's `test -w` knows of file systems that are read-only.)
can_write_in() { (: >"$1/.written") 2>/dev/null && rm -f "$1/.written"; }

writable_directory() {
    if can_write_in "$ZOOCFGDIR"; then
        echo "$ZOOCFGDIR"
    else
        mkdir -p "$spare_directory" && echo "$spare_directory"
    fi
}

# The configuration: ZOOCFG, or zoo.cfg in its directory, or what was made instead of that.
configuration() {
    case ${ZOOCFG:-zoo.cfg} in
    */*) echo "$ZOOCFG" ;;
    *)
        if [ ! -f "$ZOOCFGDIR/${ZOOCFG:-zoo.cfg}" ] && [ -f "$spare_directory/zoo.cfg" ]; then
            echo "$spare_directory/zoo.cfg"
        else
            echo "$ZOOCFGDIR/${ZOOCFG:-zoo.cfg}"
        fi
        ;;
    esac
}
