# Agents with stable names: chisme-0@chisme.svc, chisme-1@chisme.svc and so on. Create the cookie as
# shown in agents.yaml.
apiVersion: v1
kind: Service
metadata:
  name: chisme
spec:
  clusterIP: None # headless: the name resolves to the pod addresses
  publishNotReadyAddresses: true # pods must find each other before they are ready
  selector: { app: chisme }
  ports:
    - { name: gossip, protocol: UDP, port: 4747 }
    - { name: lifelines, protocol: TCP, port: 4747 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: chisme
spec:
  replicas: 3
  serviceName: chisme
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: chisme }
  template:
    metadata:
      labels: { app: chisme }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "4780"
        # A mesh proxy would answer the probes of a dead host.
        traffic.sidecar.istio.io/excludeInboundPorts: "4747"
        traffic.sidecar.istio.io/excludeOutboundPorts: "4747"
        config.linkerd.io/skip-inbound-ports: "4747"
        config.linkerd.io/skip-outbound-ports: "4747"
    spec:
      securityContext: { runAsNonRoot: true, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: chisme
          image: chisme
          args: [agent]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: CHISME_NAME, value: "$(POD_NAME)@chisme.svc" }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            # Pod addresses are reused. A unique cluster name keeps this cluster from merging with
            # another.
            - { name: CHISME_CLUSTER, value: "chisme.$(POD_NAMESPACE)" }
            - { name: CHISME_COOKIE_FILE, value: /etc/chisme-cookie/cookie }
            # A pod that cannot join stays unready, so a rollout stops instead of splitting the
            # cluster.
            - { name: CHISME_REQUIRE_SEEDS, value: "true" }
            - { name: CHISME_CONNECT, value: chisme }
            # All IPv4 and IPv6 addresses.
            - name: CHISME_HTTP
              value: "[::]:4780"
          ports:
            - { name: gossip, protocol: UDP, containerPort: 4747 }
            - { name: lifelines, protocol: TCP, containerPort: 4747 }
            - { name: http, protocol: TCP, containerPort: 4780 }
          readinessProbe: { httpGet: { path: /ready, port: http }, periodSeconds: 2 }
          livenessProbe: { httpGet: { path: /v1/health, port: http } }
          # On a busy node, the CPU request is all that the agent gets. A CPU limit would pause it.
          resources: { requests: { cpu: 100m, memory: 16Mi }, limits: { memory: 128Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: run, mountPath: /run/chisme }
            - { name: cookie, mountPath: /etc/chisme-cookie, readOnly: true }
      volumes:
        - { name: run, emptyDir: { medium: Memory } }
        - { name: cookie, secret: { secretName: chisme, defaultMode: 288 } } # mode 0440
