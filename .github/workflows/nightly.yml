name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  # The release workflow calls this one.
  workflow_call:
permissions:
  contents: read
jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      jobs: ${{ steps.list.outputs.jobs }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: .ci/nightly --list | cut -d' ' -f1 | jq -Rnr '"jobs=\([inputs])"' >>"$GITHUB_OUTPUT"
  run:
    needs: list
    name: ${{ matrix.job }}
    runs-on: ubuntu-24.04
    # One scenario of `scenarios-slow` alone takes an hour of CPU time.
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        job: ${{ fromJSON(needs.list.outputs.jobs) }}
    env:
      RUSTUP_TOOLCHAIN: "1.95.0"
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          # Fetch the history and its tags, because the `upgrade` job builds the last release.
          fetch-depth: 0
      - run: .ci/nightly "$JOB"
        env:
          JOB: ${{ matrix.job }}
      - name: Show the simulated figures that moved
        if: ${{ !cancelled() }}
        run: |
          # shellcheck disable=SC2016 # The backticks are Markdown.
          git diff --quiet || printf '````diff\n%s\n````\n' "$(git diff --unified=1)" >>"$GITHUB_STEP_SUMMARY"
      - name: Collect failing fuzz inputs and chaos histories
        if: ${{ failure() }}
        run: |
          mkdir "$RUNNER_TEMP/failures"
          sudo find tests/fuzz /tmp -maxdepth 1 \( -name artifacts -o -name 'chisme-chaos-*' \) \
            -exec tar -czf "$RUNNER_TEMP/failures/evidence.tar.gz" {} +
      - if: ${{ failure() }}
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: ${{ matrix.job }}
          path: ${{ runner.temp }}/failures
          if-no-files-found: ignore
