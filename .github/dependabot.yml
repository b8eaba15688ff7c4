# The clients in tests/clients and the etcd in tests/etcd are references for compatibility, and are updated by hand.
version: 2
updates:
  - package-ecosystem: cargo
    directory: /
    schedule:
      interval: weekly
    groups:
      # The console and xtask must use the same version.
      wasm-bindgen:
        patterns: ["wasm-bindgen*", js-sys, web-sys]
      crates:
        update-types: [minor, patch]

  - package-ecosystem: npm
    directories: [/tests/browser, /tests/clients/node]
    schedule:
      interval: monthly
    groups:
      browser-tests:
        patterns: ["*"]

  - package-ecosystem: github-actions
    directories: [/, /.github/actions/setup]
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
