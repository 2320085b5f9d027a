#!/usr/bin/env bash
# Follows the guides "Run under systemd" and "Operate a cluster" on two hosts, which are containers
# with a real systemd. Needs root and Docker. `.ci/nightly packaged` runs this script.
#   systemd.sh PACKAGE.deb HOST_IMAGE
# host-image.sh builds the image.
set -euo pipefail
package=$(realpath "$1")
image=$2
guides=$(realpath "$(dirname "$0")/../../../crates/chisme-book/src/how-to")
name=chisme-systemd-$$
dir=$(mktemp -d)

clean_up() {
    local status=$?
    set +e
    [ "$status" -eq 0 ] || on one journalctl --no-pager --lines 60 --unit 'chisme*' --unit billing
    docker rm --force "$name-one" "$name-two"
    docker network rm "$name"
    rm -rf --one-file-system "$dir"
}
trap clean_up EXIT

# on HOST COMMAND...: runs the command as root on that host.
on() { docker exec --workdir /opt "$name-$1" "${@:2}"; }

# write HOST FILE [MODE]: saves standard input as a file on that host.
write() { docker exec --interactive "$name-$1" install -D --mode "${3:-644}" /dev/stdin "$2"; }

# block TEXT: prints the guides' code block that contains TEXT.
block() {
    awk -v text="$1" '/^```/ { if (inside && index(code, text)) { printf "%s", code; found = 1 }; inside = !inside; code = ""; next }
        { code = code $0 "\n" }
        END { exit !found }' "$guides"/{systemd,operate}.md
}

# install_file HOST FILE [MODE]: installs the file whose content the guides show.
install_file() { block "# $2" | write "$@"; }

fail() { echo "failed: $*" >&2; exit 1; }
expect() { "$@" || fail "$*"; }
not() { ! "$@"; }
# prints TEXT COMMAND...: succeeds if the command's output contains TEXT.
prints() { [[ $("${@:2}" 2>&1) == *"$1"* ]]; }

eventually() {
    local end=$((SECONDS + 120))
    until "$@"; do
        [ $SECONDS -lt $end ] || fail "$*"
        sleep 0.5
    done
}

# The second host is the caller. It looks services up on port 53.
lookup() { on two dig +short @127.0.0.1 "$1.service.chisme.internal"; }
is_offered() { [[ $(lookup "$1") == [0-9]* ]]; }
billing_answers() { [ "$(on two curl --silent --max-time 2 "http://$(lookup billing):9002/")" = billing ]; }
# sees TEXT: succeeds if TEXT lists all services with their status, as the second host knows them.
sees() { [ "$(on two sh -c 'chisme services --json | jq -r ".[].service | .name, .status"' | xargs)" = "$1" ]; }
status_line() { on one systemctl show chisme --property StatusText; }
has_booted() { on "$1" systemctl is-active --quiet multi-user.target 2>/dev/null; }

start_host() {
    # systemd mounts its own, writable view of the container's cgroups.
    docker run --detach --name "$name-$1" --hostname "$1" --network "$name" --network-alias hosts.test \
        --cap-add SYS_ADMIN --cap-add SYS_PTRACE --security-opt apparmor=unconfined --cgroupns private \
        --tmpfs /run --tmpfs /run/lock --env container=docker --stop-signal SIGRTMIN+3 \
        "$image" sh -c 'umount --recursive /sys/fs/cgroup && mount --make-rshared / && exec /sbin/init'
    eventually has_booted "$1"
}

install_package() {
    write "$1" /opt/chisme_test.deb <"$package"
    write "$1" /opt/cookie <"$dir/cookie"
    on "$1" sh -ec "$(block 'apt install' | sed "s/^sudoedit/echo 'connect = \"hosts.test\"' >>/")"
}

start_database() { on one systemd-run --quiet --uid nobody /opt/postgres infinity; }

docker network create --internal "$name"
od -An -tx1 -N32 /dev/urandom | tr -d ' \n' >"$dir/cookie"
for host in one two; do
    start_host $host
    install_package $host
done
on two chisme wait --members 2 --timeout 2m
echo "ok: the package forms a cluster"

echo 'dns = "127.0.0.1:53"' | write two /etc/chisme/dns.toml
expect prints '`dns` has changed' on two chisme reload
install_file two /etc/systemd/system/chisme.service.d/override.conf
install_file two /etc/systemd/system/chisme-events.service
install_file two /usr/local/bin/on-event 755
on two sh -ec 'systemctl daemon-reload; systemctl enable --now chisme-events; systemctl restart chisme'

on one cp /bin/sleep /opt/postgres
start_database
install_file one /etc/chisme/db.toml
on one systemctl reload chisme
on one chisme services register cache --port 6379 --check-timeout 30s --check 'exec:free && ps -u nobody && df /'
on one chisme services register mail --port 25
eventually is_offered db
eventually is_offered cache
on one chisme services register home --port 1 --check 'exec:ls /home'
eventually prints "'/home': Permission denied" on one journalctl --unit chisme
expect prints "'/home': Permission denied" on one chisme status
on one chisme services deregister home
echo "ok: script checks see other users' processes from the sandbox, and DNS answers on port 53"

printf '[[service]]\nname = "web"\nprot = 80\n' | write one /etc/chisme/web.toml
expect not on one systemctl reload chisme
eventually prints 'web.toml, line 3' status_line
expect is_offered db
on one rm /etc/chisme/web.toml
on one systemctl reload chisme
eventually not prints problem status_line
echo "ok: a broken file fails the reload, and shows in systemd's status"

write one /opt/billing/billing.py <<'END'
import http.server, os, pwd

class WhoAmI(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(pwd.getpwuid(os.geteuid()).pw_name.encode())

http.server.HTTPServer(("", 9002), WhoAmI).serve_forever()
END
on one useradd --system billing
install_file one /etc/systemd/system/billing.service
on one systemctl enable --now billing
eventually billing_answers
expect prints 'only root can use' on one sudo -u billing chisme status
expect prints 'Permission denied' on one sudo -u billing ls /run/chisme

# The guide's deployment script runs here, with a stand-in for ssh.
printf '#!/bin/sh\nhost=$1; shift; exec docker exec --interactive "%s-$host" "$@"\n' "$name" |
    install -D /dev/stdin "$dir/bin/ssh"
block '# deploy RELEASE' | install /dev/stdin "$dir/bin/deploy"
deploy() { PATH=$dir/bin:$PATH "$dir/bin/deploy" "$@"; }
on one cat /opt/billing/billing.py >"$dir/good.py"
{ echo 'import time; time.sleep(5)'; cat "$dir/good.py"; } >"$dir/slow.py"
sed 's/send_response(200)/send_response(500)/' "$dir/good.py" >"$dir/bad.py"
write one /opt/billing/billing.py <"$dir/slow.py"
on one systemctl restart billing
expect prints running on one chisme instances billing
expect prints 'one is done' deploy "$dir/slow.py" one </dev/null
printf '[Service]\nTimeoutStartSec=5\n' | write one /run/systemd/system/billing.service.d/quick.conf
on one systemctl daemon-reload
output=$(deploy "$dir/bad.py" one two 2>&1 </dev/null || true)
# The second host has no billing, so `tee` would complain if the script went on.
[[ $output == *'because a timeout was exceeded'* && $output != *'is done'* && $output != *tee* ]] || fail "$output"
on one sh -ec 'rm -r /run/systemd/system/billing.service.d; systemctl daemon-reload'
expect prints 'one is done' deploy "$dir/good.py" one </dev/null
eventually billing_answers
echo "ok: a deployment waits for a slow start, stops at a bad release, and can be rolled back"

on one systemctl stop billing
expect prints 'the service billing is draining' on one journalctl --unit chisme
expect not on one systemctl is-failed billing
on one sed -i 's/--service/--leader billing --allow-split-brain &/' /etc/systemd/system/billing.service
on one sh -ec 'systemctl daemon-reload; systemctl start billing'
eventually billing_answers
echo "ok: a service and a leader run as their own user, who cannot open the control socket"

on one chisme tags set rack=b7
on one chisme services drain mail
on one sh -ec "$(block 'maintenance on' | head -n 1)"
docker restart -t 60 "$name-one"
eventually sees 'cache paused db paused mail draining'
expect prints rack=b7 on two chisme members --show-tags
eventually prints 'in maintenance' status_line
on one sh -ec "$(block 'maintenance on' | tail -n 1)"
eventually billing_answers
start_database
eventually sees 'billing running cache running db running mail draining'
echo "ok: a reboot keeps registrations, tags, drains and maintenance"

on one systemctl disable billing
docker kill "$name-one"
eventually prints 'node@one is down' on two journalctl --unit chisme-events
expect prints 'member down' on two journalctl --unit chisme --priority warning
expect not prints 'member up' on two journalctl --unit chisme --priority warning
docker start "$name-one"
eventually sees 'cache starting db starting mail draining'
expect prints 'billing is deregistered: its lease has ended with the reboot' on one journalctl --unit chisme
echo "ok: a crash runs the event script, and afterwards checks must pass again"
