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
      image: rust:1.95-bookworm
      options: --privileged
    strategy:
      fail-fast: false
      matrix:
        # All campaigns together take longer than a job may. `cargo xtask soak --list` names them.
        part: [1, 2, 3]
    steps:
      - uses: actions/checkout@v4
        with:
          # The rolling upgrade builds the last release from the history.
          fetch-depth: 0
      - uses: ./.github/actions/prepare
      - run: .ci/run soak --part ${{ matrix.part }}/3
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: soak-${{ matrix.part }}
          path: target/soak/*.log
