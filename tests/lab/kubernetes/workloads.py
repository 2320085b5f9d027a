"""Deploys what the benchmark measures, on the cluster from `kube up 5`.

Node 1 has the callers and Traefik, and each other node has one pod of each Deployment:

    billing   the service of the shipped sidecar.yaml, with its agent and the default probe
    probed    the same service without an agent, and with the strictest readiness probe
"""

import copy
import json
import re
import secrets
import subprocess
from pathlib import Path

from testbed.sandbox import wait_until

HERE = Path(__file__).resolve().parent
MANIFESTS = HERE.parents[2] / "crates/chisme-cli/packaging/kubernetes"
SERVICE_NODES = [2, 3, 4, 5]
SERVICE_PORT = 9002
# A node that has lost power must import its images again before its pods can start.
RECOVERY_SECONDS = 400

# The service is one nginx process, so that a single signal can stop or end it.
NGINX_CONFIG = """
daemon off;
master_process off;
pid /tmp/pid;
events {}
http {
    access_log off;
    client_body_temp_path /tmp; proxy_temp_path /tmp; fastcgi_temp_path /tmp;
    uwsgi_temp_path /tmp; scgi_temp_path /tmp;
    server { listen 9002; location / { return 200 ok; } }
}
"""


def kube(*arguments, input=None):
    command = [HERE / "kube", *map(str, arguments)]
    return subprocess.run(command, input=input, stdout=subprocess.PIPE, text=True, check=True).stdout


def kubectl(*arguments, input=None):
    return kube("kubectl", *arguments, input=input)


def get(*arguments):
    return json.loads(kubectl("get", *arguments, "--output", "json"))


def deploy(apps):
    """Deploys those of `billing`, `probed` and `traefik` that are in `apps`."""
    kubectl("create", "secret", "generic", "chisme", f"--from-literal=cookie={secrets.token_hex()}")
    kubectl("create", "configmap", "nginx", f"--from-literal=nginx.conf={NGINX_CONFIG}")
    headless, config, billing = shipped("sidecar.yaml")
    run_nginx(billing)
    if "probed" in apps:
        apply(one_per_node(without_agent(billing)))
        kubectl("expose", "deployment", "probed", "--port", SERVICE_PORT)
    if "billing" in apps:
        apply(headless, without_retries(config), one_per_node(billing))
        kubectl("expose", "deployment", "billing", "--port", SERVICE_PORT)
    if "traefik" in apps:
        _, traefik = shipped("traefik.yaml")
        traefik["spec"]["replicas"] = 1
        pod_of(traefik)["nodeName"] = "node-1"
        apply(traefik)
    for app in apps:
        wait_for_rollout(app)


def shipped(name):
    """Returns the objects of a shipped manifest, with the test images."""
    text = (MANIFESTS / name).read_text()
    text = re.sub(r"image: (chisme|traefik).*", r"image: \1:test", text)
    objects = []
    for document in text.split("\n---\n"):
        convert = ["create", "--dry-run=client", "--output=json", "--filename=-"]
        objects.append(json.loads(kubectl(*convert, input=document)))
    return objects


def apply(*objects):
    for item in objects:
        kubectl("apply", "--filename=-", input=json.dumps(item))


def pod_of(deployment):
    return deployment["spec"]["template"]["spec"]


def run_nginx(deployment):
    pod = pod_of(deployment)
    pod["volumes"].append({"name": "nginx", "configMap": {"name": "nginx"}})
    pod["containers"][0] |= {
        "image": "nginx:test",
        "args": ["-e", "stderr", "-c", "/etc/nginx/nginx.conf"],
        "volumeMounts": [{"name": "nginx", "mountPath": "/etc/nginx"}],
    }


def without_agent(billing):
    probed = copy.deepcopy(billing)
    probed["metadata"]["name"] = "probed"
    probed["spec"]["selector"]["matchLabels"] = {"app": "probed"}
    probed["spec"]["template"]["metadata"] = {"labels": {"app": "probed"}}
    del pod_of(probed)["initContainers"]
    pod_of(probed)["containers"][0]["readinessProbe"] |= {"periodSeconds": 1, "failureThreshold": 1}
    return probed


def without_retries(config):
    """Removes Traefik's retries, which would hide how long it takes to learn of a fault."""
    lines = config["data"]["agent.toml"].splitlines()
    kept = [line for line in lines if "billing-retry" not in line]
    assert len(kept) < len(lines), "the manifest no longer has the retries"
    config["data"]["agent.toml"] = "\n".join(kept)
    return config


def one_per_node(deployment):
    hostname = "kubernetes.io/hostname"
    not_first = {"matchExpressions": [{"key": hostname, "operator": "NotIn", "values": ["node-1"]}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [not_first]}}
    spread = {
        "maxSkew": 1,
        "topologyKey": hostname,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": deployment["spec"]["selector"],
        "matchLabelKeys": ["pod-template-hash"],
    }
    deployment["spec"]["replicas"] = len(SERVICE_NODES)
    pod_of(deployment)["affinity"] = {"nodeAffinity": required}
    pod_of(deployment)["topologySpreadConstraints"] = [spread]
    return deployment


def wait_for_rollout(app):
    kubectl("rollout", "status", f"deployment/{app}", f"--timeout={RECOVERY_SECONDS}s")


def service_address(app):
    return f"{get('service', app)['spec']['clusterIP']}:{SERVICE_PORT}"


def traefik_ip():
    (pod,) = get("pods", "--selector=app=traefik")["items"]
    return pod["status"]["podIP"]


def wait_until_whole(apps):
    """Waits until each Service, and the agent beside Traefik, offers one instance on each node."""
    for app in {"billing", "probed"} & set(apps):
        wait_until(f"{app} is on each node", lambda: is_on_each_node(app), RECOVERY_SECONDS, 2)
    if "traefik" in apps:
        wait_until("the agent lists each instance", has_all_instances, RECOVERY_SECONDS, 2)


def is_on_each_node(app):
    nodes = []
    for part in get("endpointslices", f"--selector=kubernetes.io/service-name={app}")["items"]:
        for endpoint in part["endpoints"] or []:
            if not endpoint["conditions"]["ready"]:
                return False
            nodes.append(endpoint["nodeName"])
    return sorted(nodes) == [f"node-{node}" for node in SERVICE_NODES]


def has_all_instances():
    url = f"http://{traefik_ip()}:4780/v1/instances/billing"
    instances = json.loads(kube("run", "curl", "--silent", "--noproxy", "*", url))
    return len(instances) == len(SERVICE_NODES)


def service_processes(node):
    """Returns the process ids of the service's pods on a node, in that node's namespace."""
    here = f"--field-selector=spec.nodeName=node-{node}"
    processes = []
    for pod in get("pods", "--selector=app in (billing, probed)", here)["items"]:
        container = pod["status"]["containerStatuses"][0]["containerID"].split("/")[-1]
        folder = f"/run/containerd/io.containerd.runtime.v2.task/k8s.io/{container}"
        processes.append(kube("on", node, "cat", f"{folder}/init.pid"))
    return processes
