# Runs a program in one of three pods, with `chisme run --leader`. Replace `invoices` with your job.
# The program's Dockerfile needs `COPY --from=chisme /chisme /usr/local/bin/`.
# Create the cookie as shown in agents.yaml.
apiVersion: v1
kind: Service
metadata:
  name: invoices-cluster
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: invoices }
  ports:
    - { name: gossip, protocol: UDP, port: 4747 }
    - { name: lifelines, protocol: TCP, port: 4747 }
---
# Use a StatefulSet, because a single leader is only guaranteed with at most `replicas` pods. A
# Deployment can exceed that number.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: invoices
spec:
  replicas: 3 # at most --max-candidates
  serviceName: invoices-cluster
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: invoices }
  template:
    metadata:
      labels: { app: invoices }
      annotations:
        # A mesh proxy would answer the probes of a dead host.
        traffic.sidecar.istio.io/excludeInboundPorts: "4747"
        traffic.sidecar.istio.io/excludeOutboundPorts: "4747"
        config.linkerd.io/skip-inbound-ports: "4747"
        config.linkerd.io/skip-outbound-ports: "4747"
    spec:
      securityContext: { runAsNonRoot: true, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      # Spread the pods, because losing a node with two candidates would lose the majority.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { app: invoices } } }
      initContainers:
        - name: chisme
          image: chisme
          restartPolicy: Always # a native sidecar: starts before the program, and stops after it
          args: [agent]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: CHISME_NAME, value: "$(POD_NAME)@invoices.svc" }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            # Pod addresses are reused. A unique cluster name keeps this cluster from merging with
            # another.
            - { name: CHISME_CLUSTER, value: "invoices.$(POD_NAMESPACE)" }
            - { name: CHISME_COOKIE_FILE, value: /etc/chisme-cookie/cookie }
            # A pod that cannot join stays unready, so a rollout stops instead of splitting the
            # cluster.
            - { name: CHISME_REQUIRE_SEEDS, value: "true" }
            - { name: CHISME_CONNECT, value: invoices-cluster }
            # All IPv4 and IPv6 addresses.
            - name: CHISME_HTTP
              value: "[::]:4780"
          ports:
            - { name: gossip, protocol: UDP, containerPort: 4747 }
            - { name: lifelines, protocol: TCP, containerPort: 4747 }
            - { name: http, protocol: TCP, containerPort: 4780 }
          startupProbe: { httpGet: { path: /ready, port: http }, periodSeconds: 1, failureThreshold: 300 }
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
      containers:
        - name: invoices
          image: registry.example.com/invoices
          command: [chisme, run, --leader, invoices, --max-candidates, "3", --lease, 5s, --]
          args: [python3, invoices.py]
          env:
            - { name: CHISME_RUNTIME_DIR, value: /run/chisme/agent }
          # A new candidate cannot vote for one lease. Rollouts and node drains must wait for it, or
          # the job loses its majority. The agent answers this probe.
          readinessProbe: { httpGet: { path: "/ready?candidate=invoices", port: 4780 }, periodSeconds: 1 }
          # `chisme run` shares this request with your program, and needs it to renew the lease.
          resources: { requests: { cpu: 100m, memory: 64Mi } }
          # Run as the agent's user, because no other user can access its socket.
          securityContext: { runAsUser: 65532, allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: run, mountPath: /run/chisme }
      volumes:
        - { name: run, emptyDir: { medium: Memory } }
        - { name: cookie, secret: { secretName: chisme, defaultMode: 288 } } # mode 0440
---
# Limits node drains to evicting one candidate at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: invoices
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: invoices }
