# A program that runs in one of three pods, under `chisme run --leader`. Replace `invoices` with your job.
# The program's image needs the chisme binary: add `COPY --from=chisme /chisme /usr/local/bin/` to its Dockerfile.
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
# A StatefulSet runs no more pods than `replicas`, which is the condition for a single leader. A Deployment does.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: invoices
spec:
  replicas: 3 # at most --max-candidates
  # Longer than --lease. A new pod votes only after one lease, and the rollout must wait for that to keep a majority.
  minReadySeconds: 10
  serviceName: invoices-cluster
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: invoices }
  template:
    metadata:
      labels: { app: invoices }
    spec:
      securityContext: { runAsNonRoot: true, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      # With two candidates on one node, the loss of that node would be the loss of the majority.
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
            # Pod addresses are reused. A unique cluster name keeps this cluster from merging with another.
            - { name: CHISME_CLUSTER, value: "invoices.$(POD_NAMESPACE)" }
            - { name: CHISME_COOKIE_FILE, value: /etc/chisme-cookie/cookie }
            - { name: CHISME_ENCRYPT, value: "true" }
            # A pod that cannot join stays unready, so a rollout stops instead of splitting the cluster.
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
          resources: { requests: { cpu: 10m, memory: 16Mi }, limits: { memory: 128Mi } }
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
          # Only the agent's user can reach its socket.
          securityContext: { runAsUser: 65532, allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: run, mountPath: /run/chisme }
      volumes:
        - { name: run, emptyDir: { medium: Memory } }
        - { name: cookie, secret: { secretName: chisme, defaultMode: 288 } } # mode 0440
---
# Draining nodes takes one candidate at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: invoices
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: invoices }
