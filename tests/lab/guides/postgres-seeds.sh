#!/usr/bin/env bash
# Tests the book's PostgreSQL seed recipe with three agents. `.ci/nightly recipes` runs this script
# in temporary namespaces.
set -euo pipefail
guide=$(realpath "$(dirname "$0")/../../../crates/chisme-book/src/how-to/seeds-without-dns.md")
recipe() { sed -n "/^$1/,/^\`\`\`/p" "$guide" | sed '$d'; }
database() { setpriv --reuid nobody --regid nogroup --clear-groups "$@" --pgdata data >/dev/null; }
ask() { "$CHISME" "${@:2}" --runtime-dir "run-$1" 2>&1; }
has_members() { [ "$(ask "$1" members | grep -c ' alive ')" = "$2" ]; }
reports_failure() { ask "$1" status | grep -q 'the command has failed.*psql\|the command has failed.*server'; }

start() {
    "$CHISME" agent --sname "n$1@test" --bind "127.0.0.$1:4747" --runtime-dir "run-$1" \
        --connect exec:./seeds 2>"$1.log" &
}

eventually() {
    local end=$((SECONDS + 90))
    until "$@"; do
        [ $SECONDS -lt $end ] || { tail ./*.log; echo "timed out: $*"; exit 1; }
        sleep 0.2
    done
}

ip link set lo up
dir=$(mktemp -d)
trap 'kill $(jobs -p); wait; database pg_ctl stop || true; rm -rf "$dir"' EXIT
cd "$dir"
chmod 755 .
install -d -o nobody data
export PGHOST=127.0.0.1 PGUSER=chisme PGDATABASE=postgres
export CHISME_COOKIE=$(od -An -tx1 -N32 /dev/urandom | tr -d ' \n')
server=(--options "-k ''" --log data/log)
database initdb --username chisme --auth trust
database pg_ctl start "${server[@]}"
recipe 'CREATE TABLE' | psql --quiet --set ON_ERROR_STOP=1
recipe '#!.bin.sh' >seeds
chmod +x seeds

start 1
start 2
eventually has_members 1 2
echo "two agents that start together find each other"

database pg_ctl stop
start 3
eventually reports_failure 3
ask 3 status | grep 'not ready'
database pg_ctl start "${server[@]}"
eventually has_members 3 3
[ "$(psql -Atc 'SELECT count(*) FROM chisme_nodes')" = 3 ]
echo "a third agent waits for the database, and then joins"
