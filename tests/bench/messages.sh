#!/bin/sh
# Measures how fast messages reach all nodes on this host, with and without loss. Usage: messages.sh [NODES...]
# With loss it needs root, `ip` and `nft`.
set -eu
cd "$(dirname "$0")/../.."
cargo build --quiet --release -p chisme --example chatter
chatter=${CARGO_TARGET_DIR:-target}/release/examples/chatter
for nodes in "${@:-32}"; do
    "$chatter" "$nodes"
    echo "the same with 10 % loss:"
    unshare --net sh -ec "
        ip link set lo up
        nft 'add table inet loss; add chain inet loss in { type filter hook input priority 0; }'
        nft 'add rule inet loss in meta l4proto udp numgen random mod 10 == 0 drop'
        exec $chatter $nodes"
done
