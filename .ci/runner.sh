# Runs the jobs that the arguments name, from the folder $jobs. `nightly` and `bench` source this
# file in the repository root.
#
# Each job is a bash script whose first line is a comment stating its purpose. Jobs can call the
# functions in this file and lib.sh. A failed job does not stop the remaining jobs.
shopt -s inherit_errexit
exec </dev/null
. .ci/lib.sh

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# The exit status of a job that cannot run on this machine.
skipped=77

# skip REASON: ends the job and reports it as skipped.
skip() {
    echo "SKIPPED: $1"
    [ -z "${GITHUB_ACTIONS:-}" ] || echo "::warning title=$job was skipped::$1"
    exit "$skipped"
}

# privileged [VARIABLE=VALUE...] COMMAND...: runs the command as root.
privileged() { "${as_root[@]}" env "$@"; }

# at_most FILE NAME LIMIT: fails if the figure NAME is missing from FILE or exceeds LIMIT.
at_most() {
    awk -F ' = ' -v name="$2" -v limit="$3" '
        $1 == name { value = $2 }
        END { if (value == "" || value + 0 > limit) { print "target missed: " name " is " value ", not at most " limit; exit 1 } }' "$1"
}

# at_least FILE NAME LIMIT: like at_most, for a lower limit.
at_least() {
    awk -F ' = ' -v name="$2" -v limit="$3" '
        $1 == name { value = $2 }
        END { if (value == "" || value + 0 < limit) { print "target missed: " name " is " value ", not at least " limit; exit 1 } }' "$1"
}

# scenarios NAME...: runs the scenarios, checks their targets and updates the job's snapshot.
scenarios() {
    install_missing python3
    tests/bench/simulated.py scenarios "$job" "$@"
}

# chaos AGENT ARGUMENT...: runs tests/chaos against the given agent binary.
chaos() {
    install_missing python3 iproute2 nftables &&
        cargo build --quiet --workspace --bin chisme --example chaos_leader &&
        privileged CHISME_BIN="$1" CHISME_LEADER_BIN="$target/debug/examples/chaos_leader" tests/chaos/run "${@:2}"
}

# build_agent: builds the release agent and sets CHISME to its path, unless CHISME is already set.
build_agent() {
    [ -z "${CHISME:-}" ] || return 0
    cargo build --release --quiet --bin chisme
    CHISME=$target/release/chisme
}

# build_libraries: builds tests/bench/libraries, and sets $libraries to the output folder.
build_libraries() {
    cargo build --release --quiet --manifest-path tests/bench/libraries/Cargo.toml --target-dir "$target/libraries"
    libraries=$target/libraries/release
}

# run_job: runs $job in a subshell, with an empty folder in $work, and sets $status.
run_job() {
    work=$(mktemp -d)
    # Avoid `( ... ) || status=$?`, which would make bash ignore `set -e` inside the job.
    set +e
    (
        set -e
        . "$jobs/$job"
    )
    status=$?
    set -e
    rm -rf "$work"
}

mapfile -t all < <(ls "$jobs")

case ${1:-} in
    --list)
        for job in "${all[@]}"; do printf '%-20s %s\n' "$job" "$(sed -n '1s/^# //p' "$jobs/$job")"; done
        exit
        ;;
    -h | --help)
        sed -n '2,/^set /s/^# \{0,1\}//p' ".ci/${0##*/}"
        exit
        ;;
    "") set -- "${all[@]}" ;;
esac
for job in "$@"; do
    [ -f "$jobs/$job" ] || { echo "unknown job \"$job\": expected some of: ${all[*]}" >&2; exit 2; }
done

install_missing gcc libc6-dev
summary=()
failed=0
for job in "$@"; do
    step "$job"
    started=$SECONDS
    run_job
    case $status in
        0) verdict=passed ;;
        "$skipped") verdict=SKIPPED ;;
        *) verdict=FAILED failed=1 ;;
    esac
    summary+=("$(printf '%-20s %-8s %5d s' "$job" "$verdict" $((SECONDS - started)))")
done
step summary
printf '%s\n' "${summary[@]}"
exit $failed
