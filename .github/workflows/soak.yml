name: soak

on:
  schedule:
    - cron: "17 1 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.100-bookworm
      options: --privileged
    strategy:
      fail-fast: false
      matrix:
        # With the builds, one job would come too close to its time limit. `cargo xtask soak --list` names them.
        part: [1, 2]
    steps:
      - uses: actions/checkout@v4
        with:
          # The rolling upgrade builds the last release from the history.
          fetch-depth: 0
      - uses: ./.github/actions/prepare
      # The capped volumes of `bursts` need cgroup v1, and this runner has only v2.
      - run: .ci/run soak --part ${{ matrix.part }}/2 --skip bursts
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: soak-${{ matrix.part }}
          path: target/soak/*.log
