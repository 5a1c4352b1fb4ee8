# Sourced by zoo-cfg.sh and zkServer.sh: how long the container's directories last, and where the log belongs.

# Prints a line for each mount: its path, then a tab and its kind.
#   container  the root file system
#   unnamed    a volume that the runtime has made because the image declares it; it is removed with the container
#   temporary  tmpfs, or an emptyDir of Kubernetes
#   read-only  it can keep no writes
#   volume     a named volume, or a whole file system
#   local      any other directory of the host. It may be an unnamed volume of an unknown runtime
mounts() {
    awk '$5 !~ /^\/(proc|sys|dev)(\/|$)/ {
        for (at = 7; $at != "-"; at++);
        type = $(at + 1); path = $5; gsub(/\\040/, " ", path)
        name = $4; sub(/\/_data$/, "", name); sub(/.*\/volumes\//, "", name)
        if (path == "/") kind = "container"
        else if ($6 ~ /^ro(,|$)/) kind = "read-only"
        else if ($4 ~ /kubernetes\.io~empty-dir/ || (type == "tmpfs" && $4 == "/")) kind = "temporary"
        else if (length(name) == 64 && name !~ /[^0-9a-f]/) kind = "unnamed"
        else if ($4 == "/" || $4 ~ /\/volumes\/[^\/]+\/_data$/ || type ~ /^(nfs|cifs|smb|ceph)/) kind = "volume"
        else kind = "local"
        print path "\t" kind
    }' "$mountinfo"
}

# Runtimes copy the image's content into an unnamed volume, and not into a directory of the host.
image_mark=.unnamed-volume
tab=$(printf '\t')

# The path without symbolic links, or that of its nearest ancestor that exists.
existing_part() (
    path=$1
    while [ ! -e "$path" ]; do path=$(dirname "$path"); done
    realpath "$path"
)

# Whether a directory is on a volume that outlives the container.
is_lasting() (
    mount=$(mounts | path="$(existing_part "$1")/" awk -F "$tab" '
        ($1 == "/" || index(ENVIRON["path"], $1 "/") == 1) && length($1) >= longest {longest = length($1); found = $0}
        END {print found}')
    case ${mount##*"$tab"} in
    volume) true ;;
    local) [ ! -e "${mount%"$tab"*}/$image_mark" ] ;;
    *) false ;;
    esac
)

same_directory() { [ -d "$1" ] && [ -d "$2" ] && [ "$(stat -L -c %d:%i "$1")" = "$(stat -L -c %d:%i "$2")" ]; }

same_file_system() { [ "$(stat -c %d "$(existing_part "$1")")" = "$(stat -c %d "$(existing_part "$2")")" ]; }

# Whether a glob has matched.
exists() { [ -e "$1" ]; }

# log_directory DATADIR DATALOGDIR: prints the one of the two that holds Ostler's log. The log must last as long as the data.
log_directory() {
    if same_directory "$1" "$2"; then
        echo "$1"
    elif exists "$2"/ostler/*.wal; then
        echo "$2"
    elif exists "$1"/ostler/*.wal; then
        echo "$1"
    elif [ "$2" != /datalog ]; then
        if is_lasting "$1" && ! is_lasting "$2"; then echo "$1"; else echo "$2"; fi
    elif ! is_lasting "$2"; then
        echo "$1"
    elif same_file_system "$1" "$2" && { is_lasting "$1" || [ -d "$2/version-2" ]; }; then
        # An unnamed volume that comes from ZooKeeper's image has no mark. On one disk a second directory gains nothing.
        echo "$1"
    else
        echo "$2"
    fi
}
