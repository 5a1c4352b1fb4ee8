#!/bin/sh
# ZooKeeper's name for the commands that run a server: this one is Ostler.
#
#   zkServer.sh [--config DIRECTORY] start-foreground|start|stop|restart|status|alive|version [FILE]
#
# The image, the archive and the packages all have this script. Their zkEnv.sh differs.
set -eu
scripts=$(dirname "$(readlink -f "$0")")
if [ -f "$scripts/zkEnv.sh" ]; then . "$scripts/zkEnv.sh"; else . zkEnv.sh; fi

# setting NAME: from what `ostler serve --print-config` has shown; empty if it is not set.
setting() { printf '%s\n' "$shown" | sed -n "s/^ *\"$1\": //p" | sed 's/,$//; s/^null$//; s/^"\(.*\)"$/\1/; s/\\\(["\\]\)/\1/g'; }

# The options go through the environment, where other users cannot see their passwords.
read_flags() {
    read_environment_files
    OSTLER_SERVER_JVMFLAGS=$(server_flags)
    export OSTLER_SERVER_JVMFLAGS
}

# Sets `shown` for a probe or a stop, which must also work with an invalid file, or without the server's properties.
show_addresses() { shown=$("$program" serve "$config" --print-config --or-addresses); }

# Takes the options of the running server $1, which its unit or its container's command may have set.
use_flags_of() {
    its_flags=$(tr '\n\0' ' \n' 2>/dev/null <"/proc/$1/environ" | LC_ALL=C sed -n 's/^OSTLER_SERVER_JVMFLAGS=//p')
    OSTLER_SERVER_JVMFLAGS=${its_flags:-$OSTLER_SERVER_JVMFLAGS}
}

# Whether the server goes on with ZooKeeper's data, as it does after a change of only the image or the archive.
takes_over() {
    case $(with_their_files "$OSTLER_SERVER_JVMFLAGS") in *takeOverZooKeeper=*) return 1 ;; esac
    { [ -d "$data/version-2" ] || [ -d "$old_log/version-2" ]; } && ! has_line "$config" '^[^#]*takeOverZooKeeper'
}

is_running() { [ -d "/proc/$1" ] && ! grep -q '^State:[[:space:]]*Z' "/proc/$1/status" 2>/dev/null; }

end_process() {
    kill "$1"
    while is_running "$1"; do sleep 0.1; done
}

# Sets `host`, `port` and `port_name` from `shown`.
find_address() {
    if [ -n "$(setting clientPort)" ]; then port_name=clientPort; else port_name=secureClientPort; fi
    port=$(setting $port_name)
    host=$(setting ${port_name}Address)
    case $host in '' | 0.0.0.0 | ::) host=127.0.0.1 ;; esac
}

# ---- In the image

# Whether the configuration is made of the container's variables, or will be.
is_made() {
    if [ -f "$config" ]; then
        text_of "$config" | sed -n 1p | grep -q '^# Made by docker-entrypoint.sh '
    else
        [ "$config" = "$ZOOCFGDIR/zoo.cfg" ]
    fi
}

serve_in_image() {
    # Who has replaced the entrypoint may rely on the variables all the same, at each start.
    if [ -z "${made_by_entrypoint:-}" ] && is_made; then exec docker-entrypoint.sh "$0" start-foreground; fi
    [ -f "$config" ] || fail "there is no $config"
    read_flags
    # The server itself reports a configuration that cannot be used.
    shown=$(ostler serve "$config" --settings-only --print-config 2>/dev/null) || exec ostler serve "$config"
    . mounts.sh
    . volumes.sh
    . other-images.sh
    . keeper.sh
    data=$(setting dataDir)
    configured_log=$(setting dataLogDir)
    log=$(log_directory "$data" "$configured_log")
    old_log=$(setting ostler.takeOverLogDir)
    # ZooKeeper's image has used this directory, even if Ostler's log does not go there.
    if is_made && [ "$old_log" = "$data" ] && [ -d "$ZOO_DATA_LOG_DIR/version-2" ]; then old_log=$ZOO_DATA_LOG_DIR; fi
    check_other_images
    check_keepers_variable
    check_volumes
    [ -z "$mistakes" ] || fail 'nothing was started'

    set --
    if takes_over; then set -- --take-over-zookeeper; fi
    if [ -d "$data/version-2" ] || [ -d "$old_log/version-2" ]; then
        [ "$old_log" = "$log" ] || set -- "$@" --take-over-log-dir "$old_log"
    fi
    if [ "$log" != "$configured_log" ]; then
        say "the log is in $data and not in $configured_log, so that it lasts as long as the data"
        set -- "$@" --data-log-dir "$log"
    fi
    exec ostler serve "$config" "$@"
}

# The server with this configuration, if it runs.
server() {
    for pid in $(pidof ostler || true); do
        case $(tr '\0' ' ' <"/proc/$pid/cmdline") in
        *"ostler serve $config "*) echo "$pid" ;;
        esac
    done
}

start_in_image() {
    "$0" start-foreground "$config" >>"$ZOO_LOG_DIR/zookeeper.out" 2>&1 &
    say "started; its output is in $ZOO_LOG_DIR/zookeeper.out"
}

stop_in_image() {
    pid=$(server)
    if [ -n "$pid" ]; then end_process "$pid"; else say "there is no server to stop"; fi
}

# Sets `shown` from the arguments of the running server, which may have been started as `ostler serve ...`.
find_in_image() {
    read_flags
    pid=$(server | head -n 1)
    if [ -z "$pid" ]; then
        for other in $(pidof ostler || true); do
            if [ "$(tr '\0' '\n' <"/proc/$other/cmdline" | sed -n 2p)" = serve ]; then pid=$other; fi
        done
    fi
    if [ -n "$pid" ] && use_flags_of "$pid" && shown=$(xargs -0 sh -c 'exec ostler "$@" --print-config --or-addresses' <"/proc/$pid/cmdline" 2>/dev/null); then
        :
    elif [ -f "$config" ]; then
        show_addresses
    else
        shown='"clientPort": 2181'
    fi
}

# ---- On a host. Units and roles rely on ZooKeeper's files, exit statuses, and words such as STARTED.

# Sets `shown`, `data` and ZOOPIDFILE.
find_on_host() {
    [ -f "$config" ] || fail "there is no $config. Create it, or name another with --config DIRECTORY or as the second argument"
    [ -r "$config" ] || fail "user $(id -u) cannot read $config. Run this as the server's user"
    show_addresses
    data=$(setting dataDir)
    : "${ZOOPIDFILE:=$data/zookeeper_server.pid}"
    case $ZOOPIDFILE in /*) ;; *) ZOOPIDFILE=$PWD/$ZOOPIDFILE ;; esac
    export ZOOPIDFILE
}

# Prints the process of the pid file, unless its id has been reused. It may be a ZooKeeper that was started before Ostler replaced it.
recorded_server() (
    [ -e "$ZOOPIDFILE" ] || exit 0
    [ -r "$ZOOPIDFILE" ] || fail "user $(id -u) cannot read $ZOOPIDFILE. Run this as the server's user"
    pid=$(number_in "$ZOOPIDFILE")
    case $pid in '' | *[!0-9]*) exit 0 ;; esac
    case $(tr '\0' ' ' 2>/dev/null <"/proc/$pid/cmdline") in *"ostler serve "* | *" org.apache.zookeeper.server."*) ;; *) exit 0 ;; esac
    its_file=$(tr '\0' '\n' 2>/dev/null <"/proc/$pid/environ" | LC_ALL=C sed -n 's#^ZOOPIDFILE=/#/#p')
    if [ ! -e "$its_file" ] || [ "$its_file" -ef "$ZOOPIDFILE" ]; then echo "$pid"; fi
)

# Sets `option`, the last argument of `ostler serve`.
prepare_on_host() {
    [ -z "$mistakes" ] || fail 'nothing was started'
    find_on_host
    pid=$(recorded_server)
    if [ -n "$pid" ]; then
        echo "already running as process $pid."
        trap - EXIT
        exit 1
    fi
    shown=$("$program" serve "$config" --settings-only --print-config)
    # The pid file would create it.
    [ -d "$data" ] || [ "$(setting datadir.autocreate)" = true ] || fail "there is no dataDir $data, and datadir.autocreate is false. Mount it"
    old_log=$(setting ostler.takeOverLogDir)
    if takes_over; then option=--take-over-zookeeper; else option=; fi
}

serve_on_host() {
    prepare_on_host
    exec "$program" serve "$config" $option
}

start_on_host() {
    printf 'Starting zookeeper ... '
    trap 'echo FAILED TO START; exit 1' EXIT
    prepare_on_host
    # The directory of the packages is not for files that change.
    if [ "$installation" = /usr/share/ostler ]; then : "${ZOO_LOG_DIR:=$data}"; else : "${ZOO_LOG_DIR:=$installation/logs}"; fi
    output=$ZOO_LOG_DIR/zookeeper-${USER:-}-server-$(uname -n).out
    { mkdir -p "$ZOO_LOG_DIR" && true >>"$output"; } || fail "user $(id -u) cannot write to $output. Set ZOO_LOG_DIR to another directory"
    { mkdir -p "$(dirname "$ZOOPIDFILE")" && true >>"$ZOOPIDFILE"; } || fail "user $(id -u) cannot write to $ZOOPIDFILE. Set ZOOPIDFILE"
    earlier=$(wc -c <"$output")
    nohup "$program" serve "$config" $option </dev/null >>"$output" 2>&1 &
    pid=$!
    printf %s "$pid" >"$ZOOPIDFILE"
    # Until it serves, but for 5 s at most, as with ostler.service: it may be loading its data, or waiting for the other servers.
    find_address
    deadline=$(($(date +%s) + 5))
    while sleep 1 && is_running "$pid" && [ "$(date +%s)" -lt "$deadline" ]; do
        if timeout 1 "$program" status --json "$(address)" >/dev/null 2>&1; then break; fi
    done
    if ! is_running "$pid"; then
        rm -f "$ZOOPIDFILE"
        tail -c "+$((earlier + 1))" "$output" | tail -n 20 >&2
        fail "the server has exited. Its output is in $output"
    fi
    trap - EXIT
    echo STARTED
}

stop_on_host() {
    # An explicit pid file needs no configuration.
    [ -n "${ZOOPIDFILE:-}" ] || find_on_host
    pid=$(recorded_server)
    printf 'Stopping zookeeper ... '
    if [ -n "$pid" ]; then end_process "$pid"; fi
    rm -f "$ZOOPIDFILE"
    if [ -n "$pid" ]; then echo STOPPED; else echo "no zookeeper to stop (no running server in $ZOOPIDFILE)"; fi
}

# ---- Probes

find_server() {
    "find_$place"
    if [ -z "$is_image" ] && pid=$(recorded_server 2>/dev/null) && [ -n "$pid" ]; then use_flags_of "$pid" && show_addresses; fi
    find_address
    # This says why there is none.
    [ -n "$port" ] || "$program" serve "$config" --settings-only --print-config >/dev/null
}

address() { case $host in *:*) echo "[$host]:$port" ;; *) echo "$host:$port" ;; esac; }

# Whether the server answers, as it also does while it waits for the others. Swarm publishes its name only after this check.
alive() {
    find_server
    seconds=${ZOO_HC_TIMEOUT:-5}
    if [ $port_name = clientPort ]; then
        # No list of words disables srvr.
        echo srvr | timeout "$seconds" nc -w "$seconds" "$host" "$port" | grep -q . || fail "no answer at $host, port $port"
    else
        nc -z -w "$seconds" "$host" "$port" || fail "no connection to $host, port $port"
    fi
}

mode_of_admin_server() {
    if command -v wget >/dev/null; then set -- wget -q -O -; else set -- curl -f -s; fi
    [ -n "$(setting admin.serverPort)" ] &&
        no_proxy=127.0.0.1 timeout 5 "$@" "http://127.0.0.1:$(setting admin.serverPort)$(setting admin.commandURL)/srvr" 2>/dev/null |
        sed -n 's/.*"server_state" *: *"\([^"]*\)".*/Mode: \1/p' | grep .
}

# For a TLS port, the program uses the local socket. A user whom that does not admit needs a certificate or the admin server.
status() {
    find_server
    if ! answer=$(OSTLER_CLIENT_CONFIGURATION='' OSTLER_AUTH_FILE='' "$program" status --json "$(address)"); then
        if [ $port_name = secureClientPort ]; then
            OSTLER_CLIENT_JVMFLAGS="$(client_flags) -Dzookeeper.client.secure=true -Dzookeeper.sasl.client=false"
            case $OSTLER_CLIENT_JVMFLAGS in *trustStore*) : "${OSTLER_CLIENT_CONFIGURATION:=/dev/null}" ;; esac
            export OSTLER_CLIENT_JVMFLAGS OSTLER_CLIENT_CONFIGURATION
            [ -n "$(setting secureClientPortAddress)" ] || host=localhost
        fi
        if [ -z "${OSTLER_CLIENT_CONFIGURATION:-}" ] || ! answer=$("$program" status --json "$(address)" 2>/dev/null); then
            if [ $port_name = secureClientPort ] && mode_of_admin_server; then return; fi
            "$program" status "$(address)" >&2 || true
            say "the server at $(address) does not serve clients"
            [ $port_name = clientPort ] || say "with TLS only, run this as the server's user, or name a client's stores in CLIENT_JVMFLAGS"
            [ -n "$is_image" ] || echo 'Error contacting service. It is probably not running.'
            exit 1
        fi
    fi
    printf '%s\n' "$answer" | sed 's/.*"mode":"\([^"]*\)".*/Mode: \1/'
}

if [ "${1:-}" = --config ]; then
    [ $# -gt 1 ] || fail '--config needs a directory'
    ZOOCFGDIR=$2
    shift 2
fi
# On a host, these files may also say where the configuration, the output and the pid file are.
[ -n "$is_image" ] || read_flags
if [ -n "$is_image" ]; then place=in_image; else place=on_host; fi
if [ -n "${2:-}" ]; then ZOOCFG=$2; fi
config=$(configuration)

case ${1:-} in
start-foreground) "serve_$place" ;;
start) "start_$place" ;;
stop) "stop_$place" ;;
restart)
    "stop_$place"
    "start_$place"
    ;;
status) status ;;
alive) alive ;;
version) exec "$program" --version ;;
*)
    sed -n '4s/^# *//p' "$0" >&2
    exit 2
    ;;
esac
