name: Set up the build host
description: Prepares a Debian 12 container with rustup for `cargo xtask`, which installs the other tools.

runs:
  using: composite
  steps:
    # The checkout belongs to the runner's user, and the container runs as root.
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash

    # Installs the version in rust-toolchain.toml.
    - run: rustup toolchain install
      shell: bash

    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none

    # The browser tests need a newer version than Debian 12 has.
    - uses: actions/setup-node@v4
      with:
        node-version: 20
