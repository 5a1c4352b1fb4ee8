# Sourced by docker-entrypoint.sh: makes zoo.cfg of the container's variables. All mistakes are told at once, by variable.
. variables.sh
. mounts.sh

known=" $(variables | sed -n 's/^\([A-Z][A-Z_0-9]*\) .*/\1/p' | tr '\n' ' ')"
given=$(env | sed -nE 's/^(ZOO_[A-Za-z0-9_]*|ALLOW_ANONYMOUS_LOGIN)=..*/\1/p' | sort)

is_known() { case $known in *" $1 "*) return 0 ;; *) return 1 ;; esac; }

# switch VARIABLE: whether it says yes.
switch() {
    is_set "$1" || return 1
    case $(value_of "$1") in
    [Nn][Oo] | [Ff][Aa][Ll][Ss][Ee] | 0) return 1 ;;
    [Yy][Ee][Ss] | [Tt][Rr][Uu][Ee] | 1) return 0 ;;
    esac
    wrong "$1=$(value_of "$1"): yes or no belongs here"
    return 1
}

# ---- A file that somebody else has made, or changed since, decides.

made_by="# Made by docker-entrypoint.sh of the container's variables, and made again at each start until somebody changes it"

is_as_made() {
    [ "$(head -n 1 "$1")" = "$made_by: $(tail -n +2 "$1" | sha256sum | cut -c 1-16)" ]
}

existing=$ZOOCFGDIR/zoo.cfg
if [ -f "$existing" ] && ! is_as_made "$existing"; then
    for_others='^ZOO_(MY_ID|SERVER_ID|(CONF|DATA|DATA_LOG|LOG)_DIR|LOG_LEVEL|LOG4J_PROP|HC_TIMEOUT|IGNORE|DATADIR_AUTOCREATE_DISABLE)$'
    without_effect=$(printf '%s\n' "$given" | grep -vE "$for_others" || true)
    [ -z "$without_effect" ] || say "$existing decides. Without effect:" $without_effect
    return
fi

# ---- Variables that come as files, and those that mean nothing

for name in $given; do
    target=${name%_FILE}
    if is_known "$name" || is_link_of_a_service "$name"; then
        continue
    elif [ "$target" != "$name" ] && is_known "$target"; then
        file=$(value_of "$name")
        if is_set "$target"; then
            wrong "$name and $target are both set: remove one"
        elif [ ! -r "$file" ] || [ -d "$file" ]; then
            wrong "$name: $file cannot be read"
        else
            eval "$target=\$(text_of \"\$file\")"
        fi
    else
        case $name in
        ZOO_CFG_*) ;;
        *) say "$name has no meaning here, and no effect" ;;
        esac
    fi
done

# ---- Settings with a variable of their own

directory=$(writable_directory)
umask_before=$(umask)
umask 077
new=$(mktemp "$directory/zoo.cfg.XXXXXX")
trap 'rm -f "$new" "$new.whole"' EXIT

# What was put for SETTING: the variable, and the line.
origin_of() { awk -v setting="$1=" 'index($0, setting) == 1 {print substr(above, 3)} {above = $0}' "$new"; }

# put VARIABLE SETTING VALUE: a line of zoo.cfg, with its origin above it.
put() {
    case $3 in
    *"
"*)
        wrong "$1 has a line break"
        return
        ;;
    *\\*) line="$2=$(printf '%s' "$3" | sed 's/\\/\\\\/g')" ;;
    *) line="$2=$3" ;;
    esac
    other=$(origin_of "$2")
    if [ -n "$other" ] && ! grep -qxF -- "$line" "$new"; then
        wrong "$1 and $other contradict each other about $2: remove one"
    else
        printf '# %s\n%s\n' "$1" "$line" >>"$new"
    fi
}

while read -r name kind setting needed text; do
    if [ "$name" = '#' ] || ! is_set "$name"; then continue; fi
    if [ "$needed" != - ] && ! switch "$needed"; then
        say "$name has no effect without $needed=yes"
        continue
    fi
    case $kind in
    value) put "$name" "$setting" "$(value_of "$name")" ;;
    yes) if switch "$name"; then put "$name" "$setting" true; else put "$name" "$setting" false; fi ;;
    none) say "$name has no effect: $text" ;;
    esac
done <<END
$(variables)
END

# ZOO_CFG_snapCount=1000, as in Bitnami's image. An underscore stands for a dot.
for name in $given; do
    case $name in
    ZOO_CFG_EXTRA | ZOO_CFG_EXTRA_FILE) ;;
    ZOO_CFG_*) put "$name" "$(printf '%s' "${name#ZOO_CFG_}" | tr _ .)" "$(value_of "$name")" ;;
    esac
done

if switch ZOO_ENABLE_PROMETHEUS_METRICS; then
    put ZOO_ENABLE_PROMETHEUS_METRICS metricsProvider.className org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
fi

. logins.sh

set -f
for line in ${ZOO_CFG_EXTRA:-}; do printf '# ZOO_CFG_EXTRA\n%s\n' "$line" >>"$new"; done
set +f

# ---- Settings with a default

has() { grep -q "^$1=" "$new"; }

flags=$(read_environment_files >/dev/null 2>&1 && server_flags)

has dataDir || put ZOO_DATA_DIR dataDir "$ZOO_DATA_DIR"
data=$(sed -n 's/^dataDir=//p' "$new" | tail -n 1)
if ! has dataLogDir && [ "$(log_directory "$data" "$ZOO_DATA_LOG_DIR")" != "$data" ]; then
    put ZOO_DATA_LOG_DIR dataLogDir "$ZOO_DATA_LOG_DIR"
fi
# Files for ZooKeeper 3.4, which had no list, probe with ruok. A list among the options of the JVM must not be overridden.
if ! has '\(zookeeper\.\)\{0,1\}4lw.commands.whitelist' && ! with_their_files "$flags" | grep -q 4lw.commands.whitelist; then
    put 'the default of this image' 4lw.commands.whitelist "srvr, ruok$(! is_for_bitnami || echo ', mntr')"
fi
has tickTime || put ZOO_TICK_TIME tickTime 2000
if switch ZOO_TLS_CLIENT_ENABLE && ! has secureClientPort; then put ZOO_TLS_CLIENT_ENABLE secureClientPort 3181; fi

# ---- The servers

port=${ZOO_PORT_NUMBER:-2181}
number_given=$id
id=${id:-1}
set -f
case ${ZOO_SERVERS:-} in
'') has dynamicConfigFile || has 'server\.[0-9]*' || put ZOO_MY_ID "server.$id" localhost:2888:3888 ;;
*server.[0-9]*=*)
    for server in $ZOO_SERVERS; do
        case $server in
        server.[0-9]*=?*) put ZOO_SERVERS "${server%%=*}" "${server#*=}" ;;
        *) wrong "ZOO_SERVERS: $server: server.N=HOST:PORT:PORT;CLIENTPORT belongs here" ;;
        esac
    done
    ;;
*)
    number=0
    for server in $(printf '%s' "$ZOO_SERVERS" | tr ',;' '  '); do
        number=$((number + 1))
        case $server in
        *::*) put ZOO_SERVERS "server.${server##*::}" "${server%::*};$port" ;;
        *) put ZOO_SERVERS "server.$number" "$server;$port" ;;
        esac
    done
    ;;
esac
set +f
servers=$(grep -c '^server\.' "$new" || true)
if [ "$servers" -gt 1 ] && [ -z "$number_given" ]; then say "ZOO_MY_ID is not set: this is server 1 of $servers"; fi
# The name of a new pod may come late, and the server then waits for it.
case "$servers $(with_their_files "$flags")" in
[01]\ * | *electionPortBindRetry*) ;;
*) has electionPortBindRetry || put 'the default of this image' electionPortBindRetry 0 ;;
esac
own=$(sed -n "s/^server\.$id=//p" "$new" | tail -n 1)
if [ "$servers" -gt 1 ] && [ -z "$own" ]; then wrong "ZOO_MY_ID: this is server $id, which ZOO_SERVERS does not have"; fi
case $own in
*\;*) ;;
*)
    # With servers but without their client ports, secureClientPort alone is meant.
    if ! has clientPort && { [ -z "${ZOO_SERVERS:-}" ] || ! has secureClientPort; }; then put ZOO_PORT_NUMBER clientPort "$port"; fi
    ;;
esac

# ---- The server reads it, and says what it does not understand.

# A setting may need one of the JVM's properties, as authProvider.1 needs the JAAS file.
if ! problems=$(OSTLER_SERVER_JVMFLAGS=$flags ostler serve "$new" --id "$id" --settings-only --print-config 2>&1 >/dev/null); then
    mistakes=1
    printf '%s\n' "$problems" | awk -v place="$new:" '
        FNR == NR {above[FNR + 1] = substr($0, 3); next}
        /^ostler: .*: [0-9]+ problems?$/ {next}
        (at = index($0, place)) && match(rest = substr($0, at + length(place)), /^[0-9]+: /) {
            $0 = above[substr(rest, 1, RLENGTH - 2) + 0] ": " substr(rest, RLENGTH + 1)
        }
        {print "  " $0}
    ' "$new" - >&2
fi
[ -z "$mistakes" ] || fail "the container's variables cannot be used, and nothing was started"

{
    echo "$made_by: $(sha256sum <"$new" | cut -c 1-16)"
    cat "$new"
} >"$new.whole"

# Whether only the server has changed a made file, to record its members.
is_only_split() {
    members='^(server\.[0-9]+|clientPort|clientPortAddress|peerType|dynamicConfigFile)='
    [ -f "$1.bak" ] && is_as_made "$1.bak" && [ "$(grep -Ev "$members" "$1")" = "$(grep -Ev "$members" "$1.bak")" ] && ! grep -q '^server\.' "$1"
}

# With a read-only root, the file outlives the container, so the variables must go on deciding.
if [ -f "$directory/zoo.cfg" ] && ! is_as_made "$directory/zoo.cfg" && ! is_only_split "$directory/zoo.cfg"; then
    mv "$directory/zoo.cfg" "$directory/zoo.cfg.edited"
    say "$directory/zoo.cfg was changed, and is made again. The changed file is zoo.cfg.edited; to use it, mount it at $existing"
fi
mv "$new.whole" "$directory/zoo.cfg"
rm -f "$new"
umask "$umask_before"
