#!/usr/bin/env bash
# Follows the book's migration guide next to a real Consul agent, then registers Nomad and Vault
# with chisme. `.ci/nightly recipes` runs this script in temporary namespaces.
set -euo pipefail
guide=$(realpath "$(dirname "$0")/../../../crates/chisme-book/src/how-to/from-consul.md")
# recipe PATTERN: prints a code block of the guide, from the first line that starts with PATTERN.
recipe() { sed -n "/^$1/,/^\`\`\`/p" "$guide" | sed '$d'; }

# ports_of SERVICE DNS_PORT: prints the ports of the service's healthy instances.
ports_of() { dig +short @127.0.0.1 -p "$2" "$1.service.dc1.consul" SRV | cut -d' ' -f3; }
resolves() { [ "$(ports_of "$1" 4753)" = "$2" ]; }
both_list_billing() { [ "$(recipe 'dig ' | sh | cut -d' ' -f3 | xargs)" = "9000 9000" ]; }
quietly() { "$@" >/dev/null 2>&1; }

eventually() {
    local end=$((SECONDS + 90))
    until "$@"; do
        [ $SECONDS -lt $end ] || { tail ./*.log; echo "timed out: $*"; exit 1; }
        sleep 0.2
    done
}

start_agent() {
    "$CHISME" agent --config etc --sname agent@host --bind 127.0.0.1:4747 --runtime-dir run 2>>chisme.log &
    agent=$!
    eventually quietly "$CHISME" status --runtime-dir run
}

ip link set lo up
dir=$(mktemp -d)
trap 'kill $(jobs -pr); wait; rm -rf "$dir"' EXIT
cd "$dir"
CHISME_COOKIE=$(od -An -tx1 -N32 /dev/urandom | tr -d ' \n')
export CHISME_COOKIE HOME=$dir

cat >billing.json <<'END'
{
  "service": { "name": "billing", "port": 9000 },
  "check": { "name": "up", "service_id": "billing", "args": ["curl", "-fs", "127.0.0.1:9000"], "interval": "1s" }
}
END
python3 -m http.server --bind 127.0.0.1 9000 >billing.log 2>&1 &
billing=$!
consul agent -dev -node host -enable-local-script-checks -config-file billing.json >consul.log 2>&1 &
consul=$!
eventually quietly consul catalog services

mkdir etc
recipe 'cluster = ' | sed "s#/var/lib#$dir#" >etc/agent.toml
start_agent
recipe 'sudo install' | sed "s#^sudo chisme#$CHISME --runtime-dir run#; s#^sudo##; s#-o chisme##; s#/etc/consul.d/##; s#/etc/chisme#etc#" | sh -e
eventually both_list_billing
# A reboot empties the runtime directory.
kill "$agent"
wait "$agent"
rm -r run
start_agent
eventually both_list_billing
kill "$billing"
eventually resolves billing ""
echo "chisme runs next to Consul, and has the copied service with its check after a reboot"
kill "$consul"

cat >disk.json <<'END'
{ "service": { "name": "disk", "port": 9002, "check": { "args": ["false"], "interval": "1s" } } }
END
if quietly consul services register -http-addr=127.0.0.1:4780 disk.json; then
    echo "a service was registered without its script check"
    exit 1
fi

cat >vault.hcl <<'END'
disable_mlock = true
api_addr = "http://127.0.0.1:8200"
cluster_addr = "http://127.0.0.1:8201"
storage "raft" { path = "." }
listener "tcp" { tls_disable = true }
service_registration "consul" { address = "127.0.0.1:4780" }
END
export VAULT_ADDR=http://127.0.0.1:8200
vault server -config vault.hcl >vault.log 2>&1 &
eventually quietly curl --fail "$VAULT_ADDR/v1/sys/seal-status"
key=$(vault operator init -key-shares 1 -key-threshold 1 -format json | jq -r '.unseal_keys_hex[0]')
vault operator unseal "$key" >/dev/null
eventually resolves vault 8200
echo "Vault registers itself, and is healthy once it is unsealed"

cat >nomad.hcl <<'END'
consul { address = "127.0.0.1:4780" }
client { cpu_total_compute = 1000 }
END
cat >web.nomad <<'END'
job "web" {
  group "web" {
    network {
      port "http" { static = 9001 }
    }
    service {
      name = "web"
      port = "http"
      check {
        type     = "tcp"
        interval = "1s"
        timeout  = "1s"
      }
    }
    task "web" {
      driver = "raw_exec"
      config {
        command = "python3"
        args    = ["-m", "http.server", "9001"]
      }
    }
  }
}
END
# Start Nomad with an empty environment, so that it does not pick up any cloud settings.
env -i PATH="$PATH" nomad agent -dev -config nomad.hcl >nomad.log 2>&1 &
eventually quietly nomad job run -detach web.nomad
eventually resolves web 9001
nomad job stop -detach web >/dev/null
eventually resolves web ""
echo "Nomad registers and deregisters the service of a job"
