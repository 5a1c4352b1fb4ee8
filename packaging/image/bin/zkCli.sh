#!/bin/sh
# ZooKeeper's name for the shell of Ostler, which takes the same options and commands.
set -eu
scripts=$(dirname "$(readlink -f "$0")")
if [ -f "$scripts/zkEnv.sh" ]; then . "$scripts/zkEnv.sh"; else . zkEnv.sh; fi

if [ "${1:-}" = --config ]; then
    [ $# -gt 1 ] || fail '--config needs a directory'
    ZOOCFGDIR=$2
    shift 2
fi
read_environment_files
if [ -n "$is_image" ] && [ -z "${OSTLER_CLIENT_CONFIGURATION+set}" ]; then
    # The user of ZOO_CLIENT_USER, unless the caller names another.
    client=$(dirname "$(configuration)")/made-client.cfg
    # JVMFLAGS may name a file that has only the server's section.
    jaas=$(with_their_files "$(client_flags)" | tr -d "\"'" |
        sed -nE 's/.*-Djava.security.auth.login.config==?(file:)?([^[:space:]]*).*/\2/p' | tail -n 1)
    case "${CLIENT_JVMFLAGS:-} $*" in
    *-Djava.security.auth.login.config=*) ;;
    *) [ ! -r "$client" ] || grep -qsw Client "$jaas" || export OSTLER_CLIENT_CONFIGURATION="$client" ;;
    esac
fi
OSTLER_CLIENT_JVMFLAGS=$(client_flags) exec "$program" shell "$@"
