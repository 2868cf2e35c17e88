name: prepare
description: Adds to a Debian container what `.ci/run` expects of a machine.

runs:
  using: composite
  steps:
    - shell: bash
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        rustup toolchain install
    # The versions in Debian 12 are too old for the tests.
    - uses: actions/setup-go@v5
      with:
        go-version: "1.27"
        cache: false
    - uses: actions/setup-node@v4
      with:
        node-version: 26
    - uses: actions/setup-java@v4
      with:
        distribution: temurin
        java-version: 25
    - uses: stCarolas/setup-maven@v5
      with:
        maven-version: 3.10.3
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - shell: bash
      run: |
        micromamba create --yes --prefix /opt/tools --override-channels --channel conda-forge "python=$(cat .python-version)" pip
        echo /opt/tools/bin >>"$GITHUB_PATH"
