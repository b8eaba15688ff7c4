# Builds a tag into a draft release. The maintainer signs and publishes it, so that the signing key is never on a runner.
# See .github/CONTRIBUTING.md.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: rust:1-bookworm
      # The tests create namespaces and mounts, and need an init process that reaps orphans.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: dpkg --add-architecture arm64
      - run: cargo xtask release --tag "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/packages/kvorum-*
          if-no-files-found: error

  # A separate job, so that no build script or test runs with write access to the repository.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: |
          cd "kvorum-${GITHUB_REF_NAME#v}"
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "kvorum ${GITHUB_REF_NAME#v}" \
            --notes-file RELEASE_NOTES.md kvorum* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
