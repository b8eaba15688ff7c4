name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        suite: [tests, sim, chaos, conformance, fuzz]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:1-bookworm
      # The tests create namespaces and mounts, and need an init process that reaps orphans.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: .ci/nightly ${{ matrix.suite }}

      # A seed repeats a chaos round only roughly, so keep its files. Unlike the upload action, tar skips sockets.
      - if: failure() && matrix.suite == 'chaos'
        run: tar -czf chaos.tar.gz -C target chaos
      - if: failure() && matrix.suite == 'chaos'
        uses: actions/upload-artifact@v4
        with:
          name: chaos
          path: chaos.tar.gz
      - if: failure() && matrix.suite == 'fuzz'
        uses: actions/upload-artifact@v4
        with:
          name: fuzz
          path: tests/fuzz/libfuzzer/artifacts
