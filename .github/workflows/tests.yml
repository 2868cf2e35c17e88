name: tests

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: tests-${{ github.ref }}
  cancel-in-progress: true

jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 100
    # The tests need root on Debian 12, and make namespaces and mounts.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/prepare
      # An older cache is safe to start from: `.ci/cache` and each tool check their own versions.
      - uses: actions/cache@v4
        with:
          path: ~/.cache/klamm-tests
          key: >-
            tests-${{ hashFiles('rust-toolchain.toml', '.python-version', 'Cargo.lock', 'Cargo.toml', 'tests/**/go.sum',
            'tests/**/package-lock.json', 'tests/**/pom*.xml', 'tests/**/requirements.txt') }}
          restore-keys: tests-
      - run: .ci/run
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: test-times
          path: target/xtask/test-times.txt

  # The test harness needs Linux. This job runs the calls that differ, and a node.
  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: cargo test --locked --package klamm-os
      - run: cargo build --locked
      - name: Carry a record through a local cluster
        env:
          KLAMM_BOOTSTRAP_SERVER: 127.0.0.1:9092
        run: |
          target/debug/klamm dev &
          trap 'kill $!' EXIT
          target/debug/klamm cluster health --wait 120
          target/debug/klamm topic create orders
          target/debug/klamm topic produce orders --value first
          test "$(target/debug/klamm topic consume orders)" = first
