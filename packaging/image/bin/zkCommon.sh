# Sourced by zkEnv.sh, both that of the image and that of the packages: messages, text files and the options of the JVM.

say() { printf '%s: %s\n' "${0##*/}" "$*" >&2; }

fail() {
    say "$*"
    exit 2
}

# text_of [FILE]: prints a text file as UTF-8 without a byte order mark, and with a line feed after each line. UTF-16 is recognised
# as in crates/values/src/text.rs. The image has no iconv.
text_of() {
    od -A n -v -t u1 "$@" | LC_ALL=C awk '
        function put(code) {
            if (code != 10 || last != 13) printf "%c", (code == 13 ? 10 : code)
            last = code
        }
        function encode(code,    more, lead) {
            more = (code >= 128) + (code >= 2048) + (code >= 65536)
            lead = more ? 256 - two[7 - more] : 0
            put(lead + int(code / two[6 * more]))
            while (more--) put(128 + int(code / two[6 * more]) % 64)
        }
        {for (field = 1; field <= NF; field++) byte[size++] = $field + 0}
        END {
            two[0] = 1
            for (at = 1; at <= 18; at++) two[at] = 2 * two[at - 1]
            last = 10
            is_little = size > 1 && (byte[0] == 255 && byte[1] == 254 || byte[0] && !byte[1])
            is_big = size > 1 && (byte[0] == 254 && byte[1] == 255 || !byte[0] && byte[1])
            if (is_little || is_big) {
                for (at = 0; at + 1 < size; at += 2) {
                    unit = 256 * byte[at + is_little] + byte[at + is_big]
                    if (unit >= 55296 && unit < 56320) surrogate = unit
                    else if (unit >= 56320 && unit < 57344) encode(surrogate ? 65536 + (surrogate - 55296) * 1024 + unit - 56320 : 65533)
                    else if (at || unit != 65279) encode(unit)
                }
            } else {
                for (at = (byte[0] == 239 && byte[1] == 187 && byte[2] == 191) ? 3 : 0; at < size; at++) put(byte[at])
            }
            if (last != 10 && last != 13) put(10)
        }'
}

# has_line FILE OPTION...: whether grep finds a line in the text, which may be in ISO-8859-1.
has_line() { text_of "$1" | { shift && LC_ALL=C grep "$@" >/dev/null; }; }

# Runs a file of shell commands, if it exists. It may rely on unset variables and on commands that fail.
include() {
    [ -f "$1" ] || return 0
    if [ ! -r "$1" ]; then
        wrong "user $(id -u) cannot read $1, so its settings are missing: change its permissions"
        return
    fi
    set +eu
    if [ "$(text_of "$1" | od -v)" = "$(od -v "$1")" ]; then . "$1"; else evaluate "$(text_of "$1")"; fi
    set -eu
}

# In a function of its own, so that `return` ends only the text.
evaluate() { eval "$1"; }

# The number in a file myid.
number_in() { text_of "$1" | tr -d ' \t\n'; }

# Prints a certificate or a key so that another can follow it. Binary formats stay as they are.
pem_of() { if has_line "$1" -e '-----BEGIN '; then text_of "$1"; else cat "$1"; fi; }

# Reports a problem, and goes on to find the others.
mistakes=
wrong() {
    say "$*"
    mistakes=1
}

# Marks options that the JVM splits itself, in which quotes count. See crates/values/src/jvm_flags/words.rs.
with_quotes() { [ -z "$1" ] || printf '\036 %s \036' "$1"; }

# The options that a JVM would get, with $1 for those of its role. Later ones win.
jvm_flags() {
    printf '%s\n' "$(with_quotes "${JAVA_TOOL_OPTIONS:-}") $(with_quotes "${JDK_JAVA_OPTIONS:-}") $1 ${JVMFLAGS:-} $(with_quotes "${_JAVA_OPTIONS:-}")"
}

# Prints options, and the contents of the files of options that they name. For a search.
with_their_files() {
    printf '%s\n' "$1"
    printf '%s\n' "$1" | tr -s ' \t' '\n\n' | tr -d "\"'" | sed -n 's/^@//p; s/^-XX:VMOptionsFile=//p' |
        while IFS= read -r file; do [ ! -f "$file" ] || grep -sv '^[[:space:]]*#' "$file" || true; done
}

server_flags() {
    jvm_flags "${OSTLER_SERVER_JVMFLAGS:-} ${ZOO_DATADIR_AUTOCREATE_DISABLE:+-Dzookeeper.datadir.autocreate=false} ${SERVER_JVMFLAGS:-}"
}

client_flags() { jvm_flags "${OSTLER_CLIENT_JVMFLAGS:-} ${CLIENT_JVMFLAGS:-}"; }

# Where ZooKeeper's scripts look for options of the JVM, too. The first file may change ZOOCFGDIR.
read_environment_files() {
    include "$ZOOCFGDIR/zookeeper-env.sh"
    include "$ZOOCFGDIR/java.env"
}
