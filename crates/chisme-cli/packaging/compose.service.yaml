# Adds a service with its own agent to the cluster of compose.yaml: see the Docker guide.
services:
  # Owns the network that the service and its agent share, so that both can restart.
  hello-network:
    image: ${PYTHON_IMAGE:-python:3}
    command: [sleep, infinity]
    init: true
    restart: unless-stopped
  hello-agent:
    image: ${CHISME_IMAGE:-chisme}
    restart: unless-stopped
    network_mode: service:hello-network
    environment:
      CHISME_SNAME: hello # followed by @ and the ID of the container that owns the network
      CHISME_COOKIE: ${CHISME_COOKIE:-}
      CHISME_CONNECT: node
      CHISME_HTTP: 127.0.0.1:4780
      CHISME_HTTP_WRITE: "true"
      CHISME_DATA_DIR: /var/lib/chisme
    read_only: true
    volumes: [/run/chisme, /var/lib/chisme]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
  hello:
    image: ${PYTHON_IMAGE:-python:3}
    restart: unless-stopped
    network_mode: service:hello-network
    command: [python3, /examples/sidecar.py, "127.0.0.1:4780", "8000"]
    volumes: ["../examples:/examples:ro"]
