#!/bin/sh
# Without arguments, runs a node; its settings and its volume are looked for where the images of Apache and Bitnami have
# them mounted. With arguments, runs that command of `klamm`, or else that program.
if [ $# -gt 0 ]; then
    if command -v -- "$1" >/dev/null && ! klamm help "$1" >/dev/null 2>&1; then
        exec "$@"
    fi
    exec klamm "$@"
fi
# A node that has its data in the image's own volume keeps it there.
if [ "$KLAMM_DATA_DIR" = /var/lib/klamm ] && [ ! -e /var/lib/klamm/meta.properties ]; then
    for data in /bitnami/kafka/data /var/lib/kafka/data; do
        for volume in "$data" "${data%/data}" "${data%/kafka/data}"; do
            if mountpoint -q "$volume" 2>/dev/null; then
                KLAMM_DATA_DIR=$data
            fi
        done
    done
fi
for mounted in /mnt/shared/config /bitnami/kafka/config /opt/bitnami/kafka/config; do
    if [ -f "$mounted/server.properties" ]; then
        exec klamm server "$mounted/server.properties"
    fi
done
exec klamm server --fallback-config /etc/klamm/server.properties
