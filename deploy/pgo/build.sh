#!/bin/sh
# Builds target/speed/klamm with profile-guided optimisation: an instrumented program runs the loads of train.sh,
# and a second build uses its counts. See https://doc.rust-lang.org/rustc/profile-guided-optimization.html.
set -eu
scripts=$(cd "$(dirname "$0")" && pwd)
cd "$scripts/../.."
mkdir -p "${CARGO_TARGET_DIR:-target}"
target=$(cd "${CARGO_TARGET_DIR:-target}" && pwd)
counts=$target/pgo

merge=$(rustc --print target-libdir)/../bin/llvm-profdata
[ -x "$merge" ] || rustup component add llvm-tools

# Only the crates of the workspace get the flag, so both builds share the others. Cargo does not see the flag,
# and would take the crates of the first build for up to date.
build() {
    cargo clean --quiet --workspace --profile speed
    PGO_FLAG=$1 RUSTC_WORKSPACE_WRAPPER=$scripts/rustc.sh cargo build --locked --package klamm --profile speed
}

build "-Cprofile-generate=$counts"
rm -rf "$counts"
"$scripts/train.sh" "$target/speed/klamm"
"$merge" merge --output "$counts/klamm.profdata" "$counts"/*.profraw
build "-Cprofile-use=$counts/klamm.profdata"
