#!/bin/sh
# Runs typical loads on three nodes of the program $1. The compiler optimises for size what they never reach.
set -eu
klamm=$1
work=$(mktemp -d)
"$klamm" dev --data "$work/data" --port 29092 >"$work/output" 2>&1 &
cluster=$!
# The nodes write their counts when they exit.
trap 'kill "$cluster" && wait "$cluster"; rm -rf "$work"' EXIT
trap 'exit 1' INT TERM

# The nodes take other ports if those are in use.
until servers=$(sed -n 's/^ready .* bootstrap.servers=//p' "$work/output") && [ -n "$servers" ]; do
    kill -0 "$cluster" || { cat "$work/output" >&2 && exit 1; }
    sleep 1
done

run() {
    "$klamm" "$@" --bootstrap-server "$servers" >/dev/null
}

for caching in false true; do
    for partitions in 1 64; do
        topic=load-$caching-$partitions
        run topic create "$topic" --partitions "$partitions" --replication-factor 3 --config "write.caching=$caching"
        run perf produce --topic "$topic" --batch-size 16384 --records 50000
        run perf produce --topic "$topic" --batch-size 1 --records 10000
        run perf consume --topic "$topic"
    done
done
run perf produce --topic load-false-1 --batch-size 1 --records 10000 --connections 64 --in-flight 1
run perf produce --topic load-false-1 --batch-size 1000000 --records 50000
for codec in gzip snappy lz4 zstd; do
    run perf produce --topic load-true-1 --compression "$codec" --record-size 100 --records 100000
done
run perf latency --topic load-false-1 --duration 3
run perf keyed --topic many --create 1000 --replication-factor 3 --rate 2000 --duration 3
run topic consume load-false-64 --group readers --from beginning --count 20000
run config set group/workers share.auto.offset.reset=earliest
run topic consume load-true-64 --share workers --count 20000
