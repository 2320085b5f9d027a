# A cluster of agents in containers: `docker compose up --scale node=5`
# The agents discover each other through the name `node`, which the container engine's DNS resolves
# to all containers.
services:
  node:
    image: ${CHISME_IMAGE:-chisme}
    restart: unless-stopped
    environment:
      CHISME_SNAME: node # followed by @ and the container ID
      # The agents refuse to start without it: export CHISME_COOKIE=$(chisme cookie --print)
      CHISME_COOKIE: ${CHISME_COOKIE:-}
      CHISME_CONNECT: node
      CHISME_HTTP: "[::]:4780" # all addresses
      # Set to true to let programs that share a container's network register services at 127.0.0.1.
      # Other containers and the host need a token: see the Docker guide.
      CHISME_HTTP_WRITE: ${CHISME_HTTP_WRITE:-false}
      CHISME_DATA_DIR: /var/lib/chisme
      CHISME_EVENTS: json # `docker compose logs` shows each change
    # Publishes each container's status page and API on a host port: see `docker compose ps`.
    ports: ["127.0.0.1::4780"]
    healthcheck:
      test: [CMD, /chisme, wait, --members, "1", --timeout, 1s]
      interval: 10s
    read_only: true
    # Anonymous volumes, so that each replica has its own. A tmpfs would empty /run/chisme at each
    # restart, which the agent takes for a reboot that has ended its services.
    volumes: [/run/chisme, /var/lib/chisme]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
