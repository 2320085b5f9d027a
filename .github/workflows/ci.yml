# Runs each step of .ci/run as a job of its own, and the tests on macOS and Windows.
#
# A release calls this workflow on its tag, and then no job uses a cache: see release.yml.
name: CI
on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:
permissions:
  contents: read
env:
  # Pinned, because a newer toolchain may add Clippy warnings, which fail the build, or change the
  # rustdoc JSON format that .ci/api reads.
  RUSTUP_TOOLCHAIN: "1.100.1"
jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: .ci/run --list | cut -d' ' -f1 | jq -Rnr '"steps=\([inputs])"' >>"$GITHUB_OUTPUT"
  run:
    needs: list
    name: ${{ matrix.step }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - if: github.ref_type != 'tag'
        uses: Swatinem/rust-cache@6323deb102c322ba6fcbdcafc7e3dddab59af2b6 # v2.9.2
        with:
          key: ${{ matrix.step }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: .ci/run "$STEP"
        env:
          STEP: ${{ matrix.step }}
  macos:
    runs-on: macos-15
    timeout-minutes: 100
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - if: github.ref_type != 'tag'
        uses: Swatinem/rust-cache@6323deb102c322ba6fcbdcafc7e3dddab59af2b6 # v2.9.2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: brew install dnsmasq prometheus victoriametrics
      - run: echo "$(brew --prefix)/sbin" >>"$GITHUB_PATH"
      # The skipped tests need Chromium, and an ignored test needs more than 256 open files.
      - run: ulimit -n 4096 && cargo test --workspace --no-fail-fast -- --include-ignored --skip 'browser::'
      - run: ulimit -n 4096 && cargo test --manifest-path crates/faults/Cargo.toml --no-fail-fast -- --include-ignored
  windows:
    runs-on: windows-2025
    timeout-minutes: 100
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - if: github.ref_type != 'tag'
        uses: Swatinem/rust-cache@6323deb102c322ba6fcbdcafc7e3dddab59af2b6 # v2.9.2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      # Exclude the agent, which only runs on Unix, and the fuzz targets.
      - run: cargo test --workspace --exclude chisme-cli --exclude chisme-fuzz --all-features --no-fail-fast -- --include-ignored
      - run: cargo test --manifest-path crates/faults/Cargo.toml --all-features --no-fail-fast -- --include-ignored
