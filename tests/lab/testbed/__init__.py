"""Runs real agents in throwaway namespaces. Needs root, iproute2, nftables and util-linux.

The chaos test, the benchmarks, and the proxy and Elixir tests share this package. It imports
nothing from the rest of the lab.

- `sandbox` calls a function in new namespaces, and cleans up after it.
- `network` creates hosts, and filters or counts their packets.
- `process` starts a program on a host, and reads its resource usage.
- `agent` starts an agent, runs CLI commands against it, and reads its events.
- `dns` queries an agent's DNS server.
"""
