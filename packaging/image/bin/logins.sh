# Sourced by zoo-cfg.sh: the JAAS files of Bitnami's variables for logins.

quoted() { printf '%s' "$1" | sed 's/[\\"]/\\&/g'; }

# users VARIABLE VARIABLE: sets `options` from a list of names and one of their passwords.
users() {
    names=$(value_of "$1" | tr ';, ' '\n\n\n' | sed '/^$/d')
    passwords=$(value_of "$2" | tr ';, ' '\n\n\n' | sed '/^$/d')
    if [ -z "$names" ] || [ "$(printf '%s\n' "$names" | wc -l)" != "$(printf '%s\n' "$passwords" | wc -l)" ]; then
        wrong "$1 and $2 need a password for each name"
    fi
    options=$(printf '%s\n' "$passwords" | for name in $names; do
        read -r password || true
        printf '    user_%s="%s"\n' "$name" "$(quoted "$password")"
    done)
}

# login VARIABLE VARIABLE: sets `options` from a name and a password.
login() {
    if [ -z "$(value_of "$1")" ] || [ -z "$(value_of "$2")" ]; then wrong "$1 and $2 are both needed"; fi
    options=$(printf '    username="%s"\n    password="%s"' "$(quoted "$(value_of "$1")")" "$(quoted "$(value_of "$2")")")
}

# section NAME FILE: adds a section with `options`.
section() {
    printf '%s {\n    org.apache.zookeeper.server.auth.DigestLoginModule required\n%s;\n};\n' "$1" "$options" >>"$2"
}

# A jaas.conf in this directory is somebody else's.
jaas=$directory/made-jaas.conf
rm -f "$jaas" "$directory/made-client.cfg" "$directory/made-client-jaas.conf"

if switch ZOO_ENABLE_AUTH; then
    users ZOO_SERVER_USERS ZOO_SERVER_PASSWORDS
    section Server "$jaas"
    put ZOO_SERVER_USERS ostler.rootOwners "$(printf '%s' "$names" | tr '\n' ,)"
    switch ALLOW_ANONYMOUS_LOGIN || put ZOO_ENABLE_AUTH sessionRequireClientSASLAuth true
    if [ -n "${ZOO_CLIENT_USER:-}${ZOO_CLIENT_PASSWORD:-}" ]; then
        login ZOO_CLIENT_USER ZOO_CLIENT_PASSWORD
        section Client "$directory/made-client-jaas.conf"
        echo "java.security.auth.login.config=made-client-jaas.conf" >"$directory/made-client.cfg"
    fi
elif [ -n "${ALLOW_ANONYMOUS_LOGIN:-}" ] && ! switch ALLOW_ANONYMOUS_LOGIN; then
    wrong "ALLOW_ANONYMOUS_LOGIN=$ALLOW_ANONYMOUS_LOGIN needs ZOO_ENABLE_AUTH=yes: nobody could log in"
fi
if switch ZOO_ENABLE_QUORUM_AUTH; then
    login ZOO_QUORUM_LEARNER_USER ZOO_QUORUM_LEARNER_PASSWORD
    section QuorumLearner "$jaas"
    users ZOO_QUORUM_SERVER_USERS ZOO_QUORUM_SERVER_PASSWORDS
    section QuorumServer "$jaas"
    for setting in enableSasl learnerRequireSasl serverRequireSasl; do put ZOO_ENABLE_QUORUM_AUTH "quorum.auth.$setting" true; done
fi
if [ -f "$jaas" ]; then put ZOO_SERVER_USERS ostler.jaasFile "$jaas"; fi
