#!/bin/sh
# Without arguments, runs a node; its settings are looked for where the Apache image has them mounted. With arguments, runs
# that command of `klamm`, or else that program.
mounted=/mnt/shared/config/server.properties
if [ $# -gt 0 ]; then
    if command -v -- "$1" >/dev/null && ! klamm help "$1" >/dev/null 2>&1; then
        exec "$@"
    fi
    exec klamm "$@"
elif [ -f "$mounted" ]; then
    exec klamm server "$mounted"
fi
exec klamm server --fallback-config /etc/klamm/server.properties
