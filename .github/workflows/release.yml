# A tag such as v0.1.0 makes a draft of a release, which a maintainer publishes.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  dist:
    strategy:
      matrix:
        # A program for Linux needs the glibc that it was built with, so it is built in Debian 11, which has 2.31.
        # Rust 1.100 has no image on Debian 11, so rustup adds it to this one.
        # The runner brings its own Node for the actions, which needs 2.28.
        include:
          - { runner: ubuntu-24.04, image: "rust:1.95-bullseye" }
          - { runner: ubuntu-24.04-arm, image: "rust:1.95-bullseye" }
          - { runner: macos-15, image: "" }
    runs-on: ${{ matrix.runner }}
    # A job with an empty image runs without a container.
    container: ${{ matrix.image }}
    timeout-minutes: 120
    env:
      # The checkout belongs to another user than the container's, so git would not name its commit.
      KLAMM_COMMIT: ${{ github.sha }}
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: cargo xtask dist --pgo
      - name: Check that the tag is the version
        run: test "v$(target/speed/klamm --version | cut -d ' ' -f 2)" = "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/dist/

  image:
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, architecture: amd64 }
          - { runner: ubuntu-24.04-arm, architecture: arm64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - name: Build the image, as a file for docker load
        run: |
          version=${GITHUB_REF_NAME#v}
          docker build -f deploy/Dockerfile --build-arg PGO=1 --build-arg KLAMM_COMMIT="$(git rev-parse HEAD)" -t "klamm:$version" .
          # Testcontainers for Python and Node read the tag as Confluent's version, which is 8.4.0 for Kafka 4.4.
          docker tag "klamm:$version" klamm:8.4.0
          mkdir image && cd image
          docker save "klamm:$version" klamm:8.4.0 | gzip > "klamm-$version-image-${{ matrix.architecture }}.tar.gz"
          sha256sum klamm* > SHA256SUMS
        shell: bash
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ matrix.architecture }}
          path: image/

  chart:
    # This runner has Helm.
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag is the version of the chart and of its image
        run: |
          helm show chart deploy/helm/klamm | grep -Fx "version: ${GITHUB_REF_NAME#v}"
          helm show chart deploy/helm/klamm | grep -Fx "appVersion: ${GITHUB_REF_NAME#v}"
      - name: Package the chart
        run: |
          helm package deploy/helm/klamm --destination chart
          cd chart && sha256sum klamm* > SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: chart
          path: chart/

  release:
    needs: [dist, image, chart]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: built
      - name: Join the files and their checksums
        run: |
          mkdir files
          cp built/*/klamm* files/
          cat built/*/SHA256SUMS > files/SHA256SUMS
          cd files && sha256sum --check SHA256SUMS
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes files/*
