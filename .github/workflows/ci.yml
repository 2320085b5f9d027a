name: CI
on: [push, pull_request]
permissions:
  contents: read
jobs:
  run:
    runs-on: ubuntu-24.04
    # Twice the longest run that we measured on two cores.
    timeout-minutes: 100
    env:
      # Pinned, because a newer toolchain may add Clippy warnings, which fail the build, or change
      # the rustdoc JSON format that .ci/api reads.
      RUSTUP_TOOLCHAIN: "1.95.0"
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .ci/run
  macos:
    runs-on: macos-15
    timeout-minutes: 100
    env:
      RUSTUP_TOOLCHAIN: "1.95.0"
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: brew install dnsmasq prometheus victoriametrics
      - run: echo "$(brew --prefix)/sbin" >>"$GITHUB_PATH"
      # The skipped tests need Chromium, and an ignored test needs more than 256 open files.
      - run: ulimit -n 4096 && cargo test --workspace --no-fail-fast -- --include-ignored --skip 'browser::'
  windows:
    runs-on: windows-2025
    timeout-minutes: 100
    env:
      RUSTUP_TOOLCHAIN: "1.95.0"
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # Exclude the agent, which only runs on Unix, and the fuzz targets.
      - run: cargo test --workspace --exclude chisme-cli --exclude chisme-fuzz --all-features --no-fail-fast -- --include-ignored
