# Helpers for the test cases in `run`. They operate on the Kubernetes namespace `$namespace`.

kube() { "$here/kube" "$@"; }
kubectl() { kube kubectl --namespace "$namespace" "$@"; }
pods() { kubectl get pods --selector "app=$1" --output name; }
in_pod() { kubectl exec "$1" --container chisme -- /chisme "${@:2}"; }
rolled_out() { kubectl rollout status "deployment/$1" --timeout "${2:-180s}" >/dev/null 2>&1; }
get() { kube run curl --noproxy '*' --silent --fail --max-time 2 "$1"; }

# addresses APP [FILTER]: prints the addresses of the pods that are not being deleted.
addresses() {
    kubectl get pods --selector "app=$1" --no-headers \
        --output 'custom-columns=IP:.status.podIP,END:.metadata.deletionTimestamp,READY:.status.containerStatuses[0].ready' |
        awk -v filter="${2:-.}" '$1 != "<none>" && $2 == "<none>" && $3 ~ filter { print $1 }'
}

# live_pods APP: prints the pods that are not being deleted.
live_pods() {
    kubectl get pods --selector "app=$1" --no-headers --output 'custom-columns=NAME:.metadata.name,END:.metadata.deletionTimestamp' |
        awk '$2 == "<none>" { print "pod/" $1 }'
}

# answers PATH APP: prints each pod's HTTP response body, regardless of the status code.
answers() {
    local address
    for address in $(addresses "$2"); do kube run curl --noproxy '*' --silent --max-time 2 "$address:4780$1" && echo; done
}

# eventually SECONDS COMMAND...: retries the command until it succeeds or times out.
eventually() {
    local end=$((SECONDS + $1))
    until "${@:2}"; do
        [ $SECONDS -lt $end ] || { echo "after $1 s, this still fails: ${*:2}"; return 1; }
        sleep 1
    done
}

# Creates a namespace with a cookie Secret and enforces the `restricted` Pod Security level.
create_namespace() {
    kube kubectl create namespace "$namespace" >/dev/null &&
        kube kubectl label namespace "$namespace" pod-security.kubernetes.io/enforce=restricted >/dev/null &&
        set_cookie chisme
}

# set_cookie SECRET: stores a new random cookie in the Secret.
set_cookie() {
    kubectl create secret generic "$1" --from-literal "cookie=$(openssl rand -hex 32)" --dry-run=client --output yaml |
        kubectl apply --filename - >/dev/null
}

# apply MANIFEST: applies one of the shipped manifests, substituting test images. A busybox web
# server replaces the service in sidecar.yaml, and a shell script replaces the program in
# leader.yaml.
apply() {
    local server='touch /tmp/healthz; trap exit TERM; httpd -f -p 9002 -h /tmp \& wait'
    local job='echo works in term $CHISME_LEADER_TERM; exec sleep 3600'
    sed -e 's|image: chisme$|image: chisme:test|' -e 's|image: traefik:.*|image: traefik:test|' \
        -e 's|image: .*/invoices$|image: invoices:test|' -e "s|args: .python3, invoices.py.|args: [sh, -c, '$job']|" \
        -e "s|^\( *\)image: .*/billing$|\1image: busybox:local\n\1args: [sh, -c, \"$server\"]|" "$manifests/$1" |
        kubectl apply --filename - >/dev/null
}

start_agents() { apply agents.yaml && rolled_out chisme && all_see chisme 3; }

start_billing_behind_traefik() {
    apply sidecar.yaml && rolled_out billing && apply traefik.yaml && rolled_out traefik && eventually 30 traefik_serves
}

# traefik_serves [ADDRESS...]: checks that these Traefik pods (default: all) can proxy to billing.
traefik_serves() {
    local address all=${*:-$(addresses traefik)}
    [ -n "$all" ] || return
    for address in $all; do
        kube run curl --noproxy '*' --silent --fail --max-time 2 --header 'Host: billing.example.com' "$address:8000/healthz" || return
    done
}

# placements APP: prints the number of each pod's node, and the pod's address.
placements() {
    kubectl get pods --selector "app=$1" --no-headers --output 'custom-columns=NODE:.spec.nodeName,IP:.status.podIP' |
        awk '{ sub("node-", ""); print $1, $2 }'
}

# lease_renewal NODE: prints when the node's kubelet has last renewed its lease.
lease_renewal() { kube kubectl --namespace kube-node-lease get lease "node-$1" --output 'jsonpath={.spec.renewTime}'; }

# call_for SECONDS NODE CALLER...: runs callers.py on the node.
call_for() { sleep "$1" | kube on "$2" python3 "$here/callers.py" "${@:3}"; }

# all_succeeded OUTPUT: checks that the output of callers.py has requests, and no failed one.
all_succeeded() {
    local failed
    failed=$(grep -c ' failed$' <<<"$1")
    echo "$failed of $(wc -l <<<"$1") requests failed"
    [ -n "$1" ] && [ "$failed" = 0 ]
}

# start_busy_pod NODE: starts a pod that requests one core, and tries to use every core of the host.
start_busy_pod() {
    kubectl apply --filename - >/dev/null <<END || return
apiVersion: v1
kind: Pod
metadata: { name: busy }
spec:
  nodeName: node-$1
  securityContext: { runAsNonRoot: true, seccompProfile: { type: RuntimeDefault } }
  containers:
    - name: busy
      image: busybox:local
      args: [sh, -c, "for _ in \$(seq $(nproc)); do yes >/dev/null & done; sleep 120"]
      resources: { requests: { cpu: "1" } }
      securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
END
    kubectl wait pod/busy --for condition=Ready --timeout 60s >/dev/null
}

# has_rejected_pods APP COUNT: checks that at least COUNT pods report a seed that ignores them.
has_rejected_pods() { [ "$(answers /ready "$1" | grep -c 'does not accept this node')" -ge "$2" ]; }

# Starts an agent that joins the cluster of sidecar.yaml, and prints its address.
start_client_agent() {
    sed -e 's|image: chisme$|image: chisme:test|' -e 's/replicas: 3/replicas: 1/' -e 's/"chisme\.\$/"billing.$/' \
        -e 's/CHISME_CONNECT, value: chisme/CHISME_CONNECT, value: billing-cluster/' "$manifests/agents.yaml" |
        kubectl apply --filename - >/dev/null
    rolled_out chisme && all_see chisme 4 >&2 && addresses chisme
}

# all_see APP MEMBERS: waits until every pod reports MEMBERS live members.
all_see() { eventually 60 have_members "$@"; }
have_members() { [ "$(answers /v1/health "$1" | grep -o '"alive":[0-9]*' | sort -u)" = "\"alive\":$2" ]; }

set_dns_replicas() {
    kube kubectl --namespace kube-system scale deployment coredns --replicas "$1" >/dev/null
    [ "$1" = 0 ] || namespace=kube-system rolled_out coredns
    [ "$1" != 0 ] || kube kubectl --namespace kube-system wait --for delete pod --selector app=coredns >/dev/null
}

# ready_pods_have_joined APP SECONDS COMMAND...: polls until the command succeeds. Meanwhile, at
# most one ready pod may be without peers. At the end, every ready pod must have peers.
ready_pods_have_joined() {
    local end=$((SECONDS + $2)) address alone is_done=no
    while [ $is_done = no ]; do
        [ $SECONDS -lt $end ] || { echo "the pods are not ready after $2 s"; return 1; }
        if "${@:3}" >/dev/null 2>&1; then is_done=yes; fi
        alone=0
        for address in $(addresses "$1" true); do
            if is_alone "$1" "$address"; then alone=$((alone + 1)); fi
        done
        [ $alone -le 1 ] || { echo "$alone ready pods are alone"; return 1; }
    done
    [ $alone = 0 ] && echo "each pod had joined when it was ready"
}

is_alone() {
    if [ "$1" = customers ]; then get "$2:4780/peers" | grep -qv ,; else get "$2:4780/v1/health" | grep -q '"state":"\(first\|joining\)"'; fi
}

# stays_stuck APP PODS: checks that the rollout stalls for a minute, and that PODS are still ready.
stays_stuck() {
    local pod
    ! rolled_out "$1" 60s || { echo "the rollout has ended, although no new pod could join"; return 1; }
    for pod in $2; do kubectl wait "$pod" --for condition=Ready --timeout 1s >/dev/null || return; done
}

# Prints every pod's keys. Runs the CLI in the pod because only the Unix socket exposes key ids.
key_lines() {
    local pod
    for pod in $(live_pods chisme); do in_pod "$pod" status | awk '$1 == "key"'; done
}
sealing_keys() { key_lines | awk '/sends/ { print $2 }' | sort -u; }
has_one_key_but() { [ "$(sealing_keys | wc -l)" = 1 ] && [ "$(sealing_keys)" != "$1" ]; }

# add_dead_addresses COUNT: adds COUNT endpoints to the headless service. No pod runs at their
# addresses.
add_dead_addresses() {
    kubectl apply --filename - <<END
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: { name: dead, labels: { kubernetes.io/service-name: chisme } }
addressType: IPv4
ports: [{ name: gossip, protocol: UDP, port: 4747 }]
endpoints: [$(seq --format '{ addresses: [10.244.9.%g] }' --separator ', ' "$1")]
END
}

# running_terms: prints the leadership term of each running instance of the program in leader.yaml.
running_terms() {
    local pod
    for pod in $(live_pods invoices); do
        kubectl exec "$pod" --container invoices -- pidof sleep >/dev/null 2>&1 || continue
        kubectl logs "$pod" --container invoices | awk '/^works in term/ { term = $4 } END { print term }'
    done
}

# has_one_term_above TERM: checks that exactly one leader is running, in a term after TERM.
has_one_term_above() {
    local terms
    terms=$(running_terms)
    [ "$(wc -w <<<"$terms")" = 1 ] && [ "$terms" -gt "$1" ]
}
