#!/bin/sh
# Copies Ostler to a volume, so that `DIRECTORY/ostler move` runs in another image. It may lack Kerberos or have another C library, so
# the copy has its own libraries and loader. LD_LIBRARY_PATH is not used, because the guard's JVM would inherit it.
set -eu
[ $# -eq 1 ] || { echo "usage: ${0##*/} DIRECTORY" >&2; exit 2; }
program=$(command -v ostler)
mkdir -p "$1/lib"
for file in "$program" $(LD_TRACE_LOADED_OBJECTS=1 "$program" | grep -o '/[^ ]*'); do
    # A running guard may have mapped the previous copy.
    cp -L "$file" "$1/lib/new"
    mv -f "$1/lib/new" "$1/lib/${file##*/}"
done
cat >"$1/ostler" <<'END'
#!/bin/sh
lib=${0%/*}/lib
exec "$lib"/ld-linux-*.so.* --library-path "$lib" "$lib/ostler" "$@"
END
chmod 755 "$1/ostler"
