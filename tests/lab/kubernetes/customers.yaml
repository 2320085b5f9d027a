# Deploys the `http_service` example, which embeds the library.
apiVersion: v1
kind: Service
metadata: { name: customers }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: customers }
  ports: [{ name: gossip, protocol: UDP, port: 4747 }]
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: customers }
spec:
  replicas: 3
  selector:
    matchLabels: { app: customers }
  template:
    metadata:
      labels: { app: customers }
    spec:
      securityContext: { runAsNonRoot: true, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: customers
          image: customers:test
          args: ["$(POD_NAME)@customers.svc", "4780", customers]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: CHISME_COOKIE, valueFrom: { secretKeyRef: { name: chisme, key: cookie } } }
          readinessProbe: { httpGet: { path: /ready, port: 4780 }, periodSeconds: 2 }
          resources: { requests: { cpu: 100m } }
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
