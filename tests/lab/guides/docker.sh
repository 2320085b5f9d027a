#!/usr/bin/env bash
# Follows "Add a service" in the Docker guide, and calls the service while its agent restarts. Needs
# root and Docker Compose. `.ci/nightly packaged` runs this script.
#   docker.sh CHISME_IMAGE PYTHON_IMAGE
set -euo pipefail
cd "$(dirname "$0")/../../.."
export CHISME_IMAGE=$1 PYTHON_IMAGE=$2 COMPOSE_PROJECT_NAME=chisme-guide-$$
export COMPOSE_FILE=$PWD/crates/chisme-cli/packaging/compose.yaml
CHISME_COOKIE=$(docker run --rm "$CHISME_IMAGE" cookie --print)
export CHISME_COOKIE

compose=(docker compose)
docker compose version >/dev/null 2>&1 || compose=(docker-compose)
trap '"${compose[@]}" down --volumes --timeout 2' EXIT
fail() { echo "failed: $*" >&2; exit 1; }

commands=$(sed -n '/^export COMPOSE_FILE=$COMPOSE_FILE/,/^```/p' crates/chisme-book/src/how-to/docker.md |
    sed "/^\`\`\`/d; s/^docker compose exec/& -T/; s/^docker compose/${compose[*]}/")
eval "$commands"
port=$("${compose[@]}" port node 4780)

# Looks the service up at another agent, and calls it.
call() {
    local address
    address=$(curl --fail --silent --noproxy '*' "http://$port/v1/instances/hello" | grep -o '"addrs":\["[^"]*:8000' | cut -d '"' -f 4)
    [ "$(curl --silent --noproxy '*' --max-time 5 "http://$address/")" = "hello from 8000" ]
}

agent=$("${compose[@]}" ps --quiet hello-agent)
process() { docker inspect --format '{{.State.Pid}}' "$agent"; }

# calls_succeed_while COMMAND...: also covers the time in which other agents offer the old instance.
calls_succeed_while() {
    local before end=$((SECONDS + 12))
    before=$(process)
    "$@" &
    while [ $SECONDS -lt $end ]; do
        call || fail "a request failed during: $*"
        sleep 0.05
    done
    wait $!
    [[ $(process) != "$before" && $(process) != 0 ]] || fail "the agent has not restarted after: $*"
}

calls_succeed_while "${compose[@]}" restart hello-agent
calls_succeed_while kill -KILL "$(process)"
echo "ok: a service keeps its network and its traffic while its agent restarts or crashes"
