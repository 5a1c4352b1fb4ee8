# Sourced by docker-entrypoint.sh, as root: chooses the server's user, so that the old image can go on with the volume.

# owner_of FILE: sets `user` to UID:GID, unless the file is missing or belongs to root.
owner_of() {
    user=$(stat -L -c %u:%g "$1" 2>/dev/null) && [ "${user%:*}" != 0 ]
}

# A secret that only its owner can read.
owner_of_a_secret() {
    for name in $(env | sed -nE 's/^(ZOO_[A-Z0-9_]*_FILE)=..*/\1/p' | sort); do
        case $(stat -L -c %a "$(value_of "$name")" 2>/dev/null) in
        *00) if owner_of "$(value_of "$name")"; then return 0; fi ;;
        esac
    done
    return 1
}

choose_user() {
    if owner_of "$ZOO_DATA_DIR/ostler" || owner_of "$ZOO_DATA_DIR/version-2" || owner_of_a_secret; then
        :
    elif is_for_bitnami; then
        user=1001:0
    else
        user=1000:1000
    fi
}
