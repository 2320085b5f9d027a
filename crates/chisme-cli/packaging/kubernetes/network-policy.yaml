# Only the agents of agents.yaml or statefulset.yaml can reach each other's cluster port.
# Prometheus, in the namespace `monitoring`, can reach the API.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: chisme
spec:
  podSelector:
    matchLabels: { app: chisme }
  policyTypes: [Ingress]
  ingress:
    - from: [{ podSelector: { matchLabels: { app: chisme } } }]
      ports: [{ protocol: UDP, port: 4747 }, { protocol: TCP, port: 4747 }]
    - from: [{ namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: monitoring } } }]
      ports: [{ protocol: TCP, port: 4780 }]
