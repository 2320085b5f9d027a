# Runs the jobs that the arguments name, from the folder $jobs. `run`, `nightly` and `bench` source
# this file in the repository root.
#
# Each job is a bash script whose first line is a comment stating its purpose. Jobs can call the
# functions in this file and lib.sh. A failed job does not stop the remaining jobs, unless
# $stop_at_first_failure is set.
#
# Jobs run in the order of their file names, and a prefix such as `01-` is not part of a job's name.
# If a job has a line "# Runs in the background", the jobs after it do not wait for it.
shopt -s inherit_errexit
exec </dev/null
. .ci/lib.sh

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

# skip REASON: ends the job and reports it as skipped. In a hosted workflow the job fails instead,
# because a green job would look like a check that has passed.
skip() {
    if [ -n "${GITHUB_ACTIONS:-}" ]; then
        echo "::error title=$job cannot run::$1"
        exit 1
    fi
    echo "SKIPPED: $1"
    touch "$logs/$job.skipped"
    exit 0
}

# privileged [VARIABLE=VALUE...] COMMAND...: runs the command as root.
privileged() { "${as_root[@]}" env "$@"; }

# at_most FILE NAME LIMIT: fails if the figure NAME is missing from FILE, is no number or exceeds LIMIT.
at_most() {
    awk -F ' = ' -v name="$2" -v limit="$3" '
        $1 == name { value = $2 }
        END { if (value !~ /^-?[0-9.]+(e-[0-9]+)?( |$)/ || value + 0 > limit) { print "target missed: " name " is " value ", not at most " limit; exit 1 } }' "$1"
}

# at_least FILE NAME LIMIT: like at_most, for a lower limit.
at_least() {
    awk -F ' = ' -v name="$2" -v limit="$3" '
        $1 == name { value = $2 }
        END { if (value !~ /^-?[0-9.]+(e-[0-9]+)?( |$)/ || value + 0 < limit) { print "target missed: " name " is " value ", not at least " limit; exit 1 } }' "$1"
}

# chaos AGENT ARGUMENT...: runs tests/lab/chaos against the given agent binary.
chaos() {
    install_missing python3 iproute2 nftables &&
        cargo build --quiet --workspace --bin chisme --example chaos_leader &&
        privileged CHISME_BIN="$1" CHISME_LEADER_BIN="$target/debug/examples/chaos_leader" tests/lab/run chaos "${@:2}"
}

# build_agent: builds the release agent and sets CHISME to its path, unless CHISME is already set.
build_agent() {
    [ -z "${CHISME:-}" ] || return 0
    cargo build --release --quiet --bin chisme
    CHISME=$target/release/chisme
}

# build_libraries: builds tests/lab/bench/libraries, and sets $libraries to the output folder.
build_libraries() {
    cargo build --release --quiet --manifest-path tests/lab/bench/libraries/Cargo.toml --target-dir "$target/libraries"
    libraries=$target/libraries/release
}

# file_of JOB: prints the job's file, or fails if there is none.
file_of() { compgen -G "$jobs/$1" || compgen -G "$jobs/[0-9][0-9]-$1"; }

# run_job: runs $job in a subshell, with an empty folder in $work, and adds it to the summary.
run_job() {
    local started=$SECONDS status verdict
    step "$job"
    work=$(mktemp -d)
    # Avoid `( ... ) || status=$?`, which would make bash ignore `set -e` inside the job.
    set +e
    (
        set -e
        . "$(file_of "$job")"
    )
    status=$?
    set -e
    rm -rf "$work"
    verdict=passed
    [ ! -e "$logs/$job.skipped" ] || verdict=SKIPPED
    [ "$status" -eq 0 ] || verdict=FAILED
    printf '%-20s %-8s %5d s\n' "$job" "$verdict" $((SECONDS - started)) >>"$logs/summary"
}

# start_job: runs $job in the background with the lowest priority, and adds it to $background.
start_job() {
    # Job control gives the job its own process group, which the exit trap can kill as a whole.
    set -m
    (
        set +m
        renice -n 19 -p "$BASHPID" >/dev/null
        run_job
    ) >"$logs/$job.log" 2>&1 &
    set +m
    background+=("$!")
}

stop_background() {
    local group
    for group in "${background[@]}"; do kill -- "-$group" 2>/dev/null || true; done
}

mapfile -t all < <(ls "$jobs" | sed 's/^[0-9][0-9]-//')

case ${1:-} in
    --list)
        for job in "${all[@]}"; do printf '%-20s %s\n' "$job" "$(sed -n '1s/^# //p' "$(file_of "$job")")"; done
        exit
        ;;
    -h | --help)
        sed -n '2,/^set /s/^# \{0,1\}//p' ".ci/${0##*/}"
        exit
        ;;
    "") set -- "${all[@]}" ;;
esac
for job in "$@"; do
    [[ " ${all[*]} " == *" $job "* ]] || { echo "unknown name \"$job\": expected some of: ${all[*]}" >&2; exit 2; }
done

install_missing gcc libc6-dev
logs=$(mktemp -d)
background=()
trap 'stop_background; rm -rf "$logs"' EXIT
for job in "$@"; do
    if [ $# -gt 1 ] && grep -q '^# Runs in the background' "$(file_of "$job")"; then
        start_job
        continue
    fi
    run_job
    if [ -n "${stop_at_first_failure:-}" ] && grep -q "^$job  *FAILED " "$logs/summary"; then stop_background; break; fi
done
wait
background=()
find "$logs" -name '*.log' -exec cat {} +
step summary
cat "$logs/summary"
printf '%-29s %5d s\n' total "$SECONDS"
# A job that has not finished has no line in the summary.
[ "$(grep -cv ' FAILED ' "$logs/summary")" -eq $# ]
