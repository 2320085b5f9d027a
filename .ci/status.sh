# Records the commit on which each nightly job last passed, and reports which jobs are stale.
#
# .ci/results/JOB has a line `passed COMMIT DATE SECONDS`. If the job has failed since, a `failed`
# line in the same format follows. Source this file in the repository root.

# The product's code, as git pathspecs. Documents, tests and recorded figures are not part of it.
product=(
    Cargo.toml Cargo.lock .cargo 'rust-toolchain*' crates simulations
    ':!crates/chisme-book' ':!*.md' ':!*.webp' ':(exclude,glob)crates/*/tests/**'
)

# is_unchanged_since COMMIT JOB: succeeds if the product's code and JOB's script are the same in the
# working tree as in COMMIT.
is_unchanged_since() {
    local paths=("${product[@]}" ".ci/jobs/$2")
    git diff --quiet "$1" -- "${paths[@]}" 2>/dev/null &&
        [ -z "$(git ls-files --others --exclude-standard -- "${paths[@]}")" ]
}

# tested_commit JOB: prints the commit that the job is about to test. Prints nothing if there are
# uncommitted changes, or if an environment variable makes the job reuse existing binaries or
# results, or replay a single seed.
tested_commit() {
    if [ -z "${CHISME:-}${CHISME_SIM:-}${CHISME_SIM_SEED:-}${BINARY:-}${KEEP:-}" ] && is_unchanged_since HEAD "$1"; then
        git rev-parse HEAD
    fi
}

# record_result JOB passed|failed COMMIT SECONDS: saves the outcome of a run in .ci/results.
record_result() {
    local file=.ci/results/$1 lines=()
    if [ -z "$3" ] || ! is_unchanged_since "$3" "$1"; then
        echo "the result of $1 is not recorded: commit your changes first, and unset CHISME, CHISME_SIM, CHISME_SIM_SEED, BINARY and KEEP"
        return
    fi
    if [ "$2" = failed ] && [ -f "$file" ]; then
        mapfile -t lines < <(grep '^passed ' "$file")
    fi
    mkdir -p .ci/results
    printf '%s\n' "${lines[@]}" "$2 $3 $(date -u +%F) $4" >"$file"
}

# state_of JOB: prints `current`, or why the job is stale.
state_of() {
    local file=.ci/results/$1 verdict commit
    [ -s "$file" ] || { echo "stale: no recorded run"; return; }
    read -r verdict commit _ < <(tail -n 1 "$file")
    if [ "$verdict" != passed ]; then
        echo "stale: failed on ${commit:0:8}"
    elif ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
        echo "stale: this clone does not have the commit"
    elif is_unchanged_since "$commit" "$1"; then
        echo current
    else
        echo "stale: the code has changed"
    fi
}

# print_status [JOB...]: prints the state of every job. Fails if any job is stale, except for those
# given as arguments.
print_status() {
    local format='%-20s %-9s %-11s %8s  %s\n' file job commit date seconds state stale=()
    printf "$format" JOB PASSED DATE SECONDS STATE
    for file in .ci/jobs/*; do
        job=${file##*/}
        read -r _ commit date seconds < <(grep -s '^passed ' ".ci/results/$job" || echo - - - -)
        state=$(state_of "$job")
        if [ "$state" != current ]; then
            if [[ " $* " == *" $job "* ]]; then state+=" (overridden)"; else stale+=("$job"); fi
        fi
        printf "$format" "$job" "${commit:0:8}" "$date" "$seconds" "$state"
    done
    [ ${#stale[@]} -gt 0 ] || return 0
    printf '\nRun the stale jobs, and commit .ci/results:\n  .ci/nightly %s\n' "${stale[*]}"
    return 1
}
