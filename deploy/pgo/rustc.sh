#!/bin/sh
# Cargo calls this with the command line of rustc; build.sh sets PGO_FLAG.
case " $* " in
*" --crate-name build_script_"* | *" --print"* | *" -vV "*) exec "$@" ;;
*) exec "$@" "$PGO_FLAG" ;;
esac
