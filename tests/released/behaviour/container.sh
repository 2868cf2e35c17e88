#!/bin/bash
# container [-v DIRECTORY:PATH | NAME=VALUE]... [ARGUMENT]...
#
# Stands in for `docker run --network host`: runs the entry point of $SOURCES with the variables of its Dockerfile, in a
# new root directory. Only what it writes to a -v volume is seen by the next container.
set -eu

# The session's directory is a tmpfs, which a node does not count as a volume. An overlay gives it another type.
make_volume() {
    mkdir -p "$1"
    mountpoint -q "$1" || mount -t overlay -o "lowerdir=$(mktemp -d),upperdir=$1,workdir=$(mktemp -d)" volume "$1"
}

if [ -z "${HAS_OWN_MOUNTS:-}" ]; then
    for argument; do
        [ "${previous:-}" != -v ] || make_volume "${argument%:*}"
        previous=$argument
    done
    HAS_OWN_MOUNTS=yes exec unshare --mount "$0" "$@"
fi
root=$(mktemp -d)
mkdir -p "$root"/{image,tmp,etc/klamm,var/lib/kafka/data,bitnami/kafka/data}
# Docker mounts an anonymous volume at the Dockerfile's VOLUME.
volumes=$(mktemp -d)
make_volume "$volumes"
anonymous=$volumes/$(openssl rand -hex 32)/_data
mkdir -p "$anonymous" "$root/var/lib/klamm"
mount --bind "$anonymous" "$root/var/lib/klamm"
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
        mkdir -p "$root${1#*:}"
        mount --bind "${1%:*}" "$root${1#*:}"
    else
        variables+=("$1")
    fi
    shift
done
exec chroot "$root" env -i PATH=/image:/usr/bin:/bin "${variables[@]}" klamm-entrypoint "$@"
