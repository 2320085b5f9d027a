# Traefik in front of the service from sidecar.yaml. Traefik's agent joins the same cluster, and
# serves the Consul API inside the pod.
apiVersion: v1
kind: Service
metadata:
  name: traefik
spec:
  type: LoadBalancer
  # Otherwise the other nodes keep forwarding requests to a Traefik pod whose node has died.
  externalTrafficPolicy: Local
  selector: { app: traefik }
  ports: [{ name: web, port: 80, targetPort: web }]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: traefik
spec:
  replicas: 2
  selector:
    matchLabels: { app: traefik }
  template:
    metadata:
      # The second label puts the agent behind the headless Service, where new pods find it.
      labels: { app: traefik, chisme-cluster: billing }
      annotations:
        # A mesh proxy would answer the probes of a dead host.
        traffic.sidecar.istio.io/excludeInboundPorts: "4747"
        traffic.sidecar.istio.io/excludeOutboundPorts: "4747"
        config.linkerd.io/skip-inbound-ports: "4747"
        config.linkerd.io/skip-outbound-ports: "4747"
    spec:
      automountServiceAccountToken: false # Traefik does not need the Kubernetes API
      securityContext: { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      # Spread the pods, so that one lost node does not take both.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { app: traefik } } }
      initContainers:
        - name: chisme
          image: chisme
          restartPolicy: Always # a sidecar: Traefik starts when the agent has joined
          args: [agent]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: CHISME_NAME, value: "$(POD_NAME)@traefik.svc" }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            # The cluster name and the seed must match sidecar.yaml.
            - { name: CHISME_CLUSTER, value: "billing.$(POD_NAMESPACE)" }
            - { name: CHISME_CONNECT, value: "billing-cluster" }
            - { name: CHISME_COOKIE_FILE, value: /etc/chisme-cookie/cookie }
            - { name: CHISME_REQUIRE_SEEDS, value: "true" }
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
        - name: traefik
          image: traefik:v3
          args:
            - --entrypoints.web.address=:8000
            - --providers.consulcatalog.endpoint.address=127.0.0.1:4780
            - --providers.consulcatalog.exposedbydefault=false
            - --providers.consulcatalog.watch=true
            # By default, Traefik holds back a change for up to 2 s after the previous one.
            - --providers.providersthrottleduration=100ms
            - --serverstransport.forwardingtimeouts.dialtimeout=1s
            - --ping=true
          ports: [{ name: web, protocol: TCP, containerPort: 8000 }]
          readinessProbe: { httpGet: { path: /ping, port: 8080 }, periodSeconds: 2 }
          resources: { requests: { cpu: 200m, memory: 64Mi } } # raise these with your traffic
          lifecycle: { preStop: { sleep: { seconds: 5 } } }
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
      volumes:
        - { name: run, emptyDir: { medium: Memory } }
        - { name: cookie, secret: { secretName: chisme, defaultMode: 288 } } # mode 0440
