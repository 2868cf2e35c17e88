#!/bin/bash
# container [-v DIRECTORY:PATH | NAME=VALUE]... [ARGUMENT]...
#
# Stands in for `docker run --network host`: runs the entry point of $SOURCES with the variables of its Dockerfile, in a
# new root directory. Only what it writes to a volume is seen by the next container.
set -eu
[ -n "${HAS_OWN_MOUNTS:-}" ] || HAS_OWN_MOUNTS=yes exec unshare --mount "$0" "$@"
root=$(mktemp -d)
mkdir -p "$root"/{image,tmp,etc/klamm,var/lib/klamm,var/lib/kafka/data,bitnami/kafka/data}
for directory in /usr /bin /lib* /dev /proc; do
    mkdir "$root$directory"
    mount --rbind "$directory" "$root$directory"
done
touch "$root/image/klamm"
mount --bind "$(command -v klamm)" "$root/image/klamm"
cp "$SOURCES/deploy/entrypoint.sh" "$root/image/klamm-entrypoint"
cp "$SOURCES/deploy/server.properties" "$root/etc/klamm"
echo "127.0.0.1 localhost kafka" >"$root/etc/hosts"
mapfile -t variables < <(sed -n 's/^ENV \(KLAMM_\)/\1/p' "$SOURCES/deploy/Dockerfile")
while [[ ${1:-} == -v || ${1:-} == *=* ]]; do
    if [ "$1" = -v ]; then
        shift
        mkdir -p "${1%:*}" "$root${1#*:}"
        mount --bind "${1%:*}" "$root${1#*:}"
    else
        variables+=("$1")
    fi
    shift
done
exec chroot "$root" env -i PATH=/image:/usr/bin:/bin "${variables[@]}" klamm-entrypoint "$@"
