"""The benchmark on a real Kubernetes cluster. See README.md."""
