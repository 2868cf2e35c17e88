#!/usr/bin/env bash
# emulate.sh EMULATOR KLAMM: runs a local cluster of a program for ARM, and checks that it keeps records over a kill.
# EMULATOR is a tree with Debian's qemu and libraries for ARM. Only `cargo xtask cross` calls this, in new namespaces.
set -euo pipefail
emulator=$1
klamm=$2
[[ $$ == 1 ]] || { echo "error: not in namespaces of its own" >&2; exit 1; }

# `klamm dev` starts its own program again, so the kernel must know the emulator. The rule is Debian's.
mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
rule=$(<"$emulator/usr/lib/binfmt.d/qemu-aarch64.conf")
printf %s "${rule%:*:*}:$emulator/usr/bin/qemu-aarch64-static:F" >/proc/sys/fs/binfmt_misc/register
export QEMU_LD_PREFIX=$emulator/usr/aarch64-linux-gnu
PATH=$PATH:/usr/sbin ip link set lo up

cd "$(mktemp --directory)"
trap 'tail -n 30 printed klamm-data/*/server.log; echo "error: failed in $PWD" >&2' ERR
export KLAMM_BOOTSTRAP_SERVER=127.0.0.1:9092

wait_for() {
  timeout 300 bash -c 'until grep -qs "$0" printed; do sleep 0.2; done' "$1"
}
topic() {
  "$klamm" topic "$@" --timeout 120
}

"$klamm" --version
"$klamm" dev --brokers 1 >printed 2>&1 &
dev=$!
wait_for Ctrl-C
topic create orders --partitions 1
# Long lines, so that a fetch is sent without a copy.
for line in $(seq 20); do printf '%020000d\n' "$line"; done >lines
topic produce orders <lines
topic consume orders --count 20 | cmp - lines

kill -KILL "$(sed -n 's/.*  pid \([0-9]*\) .*/\1/p' printed)"
wait_for 'node 1 runs again'
echo 'after the kill' | tee -a lines | topic produce orders
topic consume orders --count 21 | cmp - lines

kill -INT $dev
wait $dev
grep 'stopped after' printed
rm -r "$PWD"
echo "the program for ARM kept its records over a kill"
