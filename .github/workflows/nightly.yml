# Runs the jobs of .ci/nightly. A job that cannot run fails here, instead of being skipped.
#
# A release calls this workflow on its tag, and then no job uses a cache: see release.yml.
name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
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
        # `kubernetes` needs cgroups of version 1, which hosted runners lack: see RELEASING.md.
        run: .ci/nightly --list | cut -d' ' -f1 | grep -vx kubernetes | jq -Rnr '"jobs=\([inputs])"' >>"$GITHUB_OUTPUT"
  run:
    needs: list
    name: ${{ matrix.job }}
    runs-on: ubuntu-24.04
    # One scenario alone takes an hour of CPU time.
    timeout-minutes: ${{ matrix.job == 'scenarios' && 360 || 180 }}
    strategy:
      fail-fast: false
      matrix:
        job: ${{ fromJSON(needs.list.outputs.jobs) }}
    env:
      RUSTUP_TOOLCHAIN: "1.100.1"
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          # Fetch the history and its tags, because the `upgrade` job builds the last release.
          fetch-depth: 0
      - if: github.ref_type != 'tag'
        uses: Swatinem/rust-cache@6323deb102c322ba6fcbdcafc7e3dddab59af2b6 # v2.9.2
        with:
          key: ${{ matrix.job }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - if: matrix.job == 'proxies' || matrix.job == 'recipes'
        uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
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
