# Sourced by zkServer.sh: variables that configure other images of ZooKeeper are refused by name. A server that ignored them
# would look healthy, without the ensemble, the TLS or the logins that they ask for.

# is_met NAME VALUE: whether the setting that CLIENT_PORT, TICK_TIME or the like names has that value anyway.
is_met() {
    case $1 in
    SERVER_ID | MY_ID | MYID | ID) [ "$2" = "$(number_in "$data/myid" 2>/dev/null)" ] && return 0 ;;
    PORT | PORT_NUMBER) [ "$2" = "$(setting clientPort)" ] && return 0 ;;
    # initLimit has no effect. Earlier releases start with either, and syncLimit has a safe default.
    INIT_LIMIT | SYNC_LIMIT) return 0 ;;
    esac
    printf '%s\n' "$shown" | tr -d ' ",._' | grep -qixF -- "$(printf '%s:%s' "$1" "$2" | tr -d ' ",._')"
}

# Whether a variable has properties for the server that it does not get from its own options.
has_unread_properties() {
    printf '%s\n' "$1" | tr -s ' \t' '\n\n' | grep -E '^-D(zookeeper\.|jute\.|java\.security\.auth\.login\.config=)' |
        grep -vE '^-Dzookeeper\.(log\.|root\.logger=|console\.threshold=|tracelog\.)' |
        while IFS= read -r flag; do
            case " $OSTLER_SERVER_JVMFLAGS " in *[[:space:]]"$flag"[[:space:]]*) continue ;; esac
            has_line "$config" -xF -e "${flag#-D}" -e "${flag#-Dzookeeper.}" || echo unread
        done | grep -q .
}

# A server that has run before keeps running, so that an upgrade does not stop it.
refuse_variable() {
    if has_own_data; then
        say "$1 configures another image of ZooKeeper, and has no effect. $2"
    else
        wrong "$1 configures another image of ZooKeeper, and is not supported. $2, or set ZOO_IGNORE=$1 to start without it"
    fi
}

check_other_images() {
    for name in $(env | sed -nE 's/^([A-Z_][A-Za-z0-9_]*)=..*/\1/p' | sort -u); do
        if ! is_set "$name" || is_ignored "$name" || is_link_of_a_service "$name"; then continue; fi
        case $name in
        ZOO_* | OSTLER_* | CLIENT_* | ZK_SERVER_HEAP) continue ;;
        *OPTS | *OPTIONS | *FLAGS | *ARGS)
            if has_unread_properties "$(value_of "$name")"; then refuse_variable "$name" 'Put its properties into JVMFLAGS'; fi
            continue
            ;;
        # For clients, for the build of an image or for the JVM.
        *_VERSION | *_IMAGE | *_TAG | ZK_USER | *_HOME | *_HOST | *_HOSTS | *_CONNECT | *_URL | *_HEAP_SIZE | *_LOG4J_* | *_LOG_LEVEL) continue ;;
        ZOOKEEPER_* | ADDITIONAL_ZOOKEEPER_*) ;;
        # A script that sets ZOO_SERVERS may have read these itself.
        ZK_* | SERVERS | SERVER_COUNT | SERVER_ID | MYID) if is_set ZOO_SERVERS; then continue; fi ;;
        *) continue ;;
        esac
        short=${name#ZOOKEEPER_}
        if is_met "${short#ZK_}" "$(value_of "$name")"; then
            :
        elif is_made; then
            refuse_variable "$name" 'Use the ZOO_ variables of docs/reference/container.md'
        else
            say "$name has no effect: $config decides"
        fi
    done
}
