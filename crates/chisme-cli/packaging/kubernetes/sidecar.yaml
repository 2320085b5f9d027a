# A service in any language, with a sidecar agent in each pod. Replace `billing` with your service.
# The agent registers the service while its health check passes.
# The service discovers other services at http://127.0.0.1:4780/v1/instances/NAME.
# Create the cookie as shown in agents.yaml.
apiVersion: v1
kind: Service
metadata:
  name: billing-cluster
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { chisme-cluster: billing } # all pods in this chisme cluster, including Traefik's
  ports:
    - { name: gossip, protocol: UDP, port: 4747 }
    - { name: lifelines, protocol: TCP, port: 4747 }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: billing-agent
data:
  agent.toml: |
    [[service]]
    name = "billing"
    port = 9002
    check = { target = "http://127.0.0.1:9002/healthz" }
    # The route for traefik.yaml, which retries connections that fail.
    tags = [
      "traefik.enable=true",
      "traefik.http.routers.billing.rule=Host(`billing.example.com`)",
      "traefik.http.routers.billing.middlewares=billing-retry",
      "traefik.http.middlewares.billing-retry.retry.attempts=10",
    ]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: billing
spec:
  replicas: 3
  # An old pod stays until a new pod is ready.
  strategy: { rollingUpdate: { maxSurge: 1, maxUnavailable: 0 } }
  selector:
    matchLabels: { app: billing }
  template:
    metadata:
      labels: { app: billing, chisme-cluster: billing }
      annotations:
        # A mesh proxy would answer the probes of a dead host.
        traffic.sidecar.istio.io/excludeInboundPorts: "4747"
        traffic.sidecar.istio.io/excludeOutboundPorts: "4747"
        config.linkerd.io/skip-inbound-ports: "4747"
        config.linkerd.io/skip-outbound-ports: "4747"
    spec:
      securityContext: { runAsNonRoot: true, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      initContainers:
        - name: chisme
          image: chisme
          restartPolicy: Always # a native sidecar: starts before the service, and stops after it
          args: [agent, --config, /etc/chisme/agent.toml]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: CHISME_NAME, value: "$(POD_NAME)@billing.svc" }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            # Pod addresses are reused. A unique cluster name keeps this cluster from merging with
            # another.
            - { name: CHISME_CLUSTER, value: "billing.$(POD_NAMESPACE)" }
            - { name: CHISME_COOKIE_FILE, value: /etc/chisme-cookie/cookie }
            # A pod that cannot join stays unready, so a rollout stops instead of splitting the
            # cluster.
            - { name: CHISME_REQUIRE_SEEDS, value: "true" }
            - { name: CHISME_CONNECT, value: "billing-cluster" }
            # All IPv4 and IPv6 addresses.
            - name: CHISME_HTTP
              value: "[::]:4780"
          ports:
            - { name: gossip, protocol: UDP, containerPort: 4747 }
            - { name: lifelines, protocol: TCP, containerPort: 4747 }
            - { name: http, protocol: TCP, containerPort: 4780 }
          startupProbe: { httpGet: { path: /ready, port: http }, periodSeconds: 1, failureThreshold: 300 }
          livenessProbe: { httpGet: { path: /v1/health, port: http } }
          # Drain the service on shutdown. The service's own preStop sleep keeps it running while
          # the other nodes learn about the drain.
          lifecycle: { preStop: { exec: { command: [/chisme, services, drain, billing, --until-restart] } } }
          # On a busy node, the CPU request is all that the agent gets. A CPU limit would pause it.
          resources: { requests: { cpu: 100m, memory: 16Mi }, limits: { memory: 128Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: run, mountPath: /run/chisme }
            - { name: config, mountPath: /etc/chisme }
            - { name: cookie, mountPath: /etc/chisme-cookie, readOnly: true }
      containers:
        - name: billing
          image: registry.example.com/billing
          ports: [{ name: billing, protocol: TCP, containerPort: 9002 }]
          readinessProbe: { httpGet: { path: /healthz, port: billing } }
          resources: { requests: { cpu: 100m, memory: 64Mi } } # use what your service needs
          lifecycle: { preStop: { sleep: { seconds: 5 } } } # Kubernetes 1.30 or later
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
      volumes:
        - { name: run, emptyDir: { medium: Memory } }
        - { name: config, configMap: { name: billing-agent } }
        - { name: cookie, secret: { secretName: chisme, defaultMode: 288 } } # mode 0440
