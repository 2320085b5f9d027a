%% An Erlang node for the benchmarks. It prints its peers' changes in the format of
%% `chisme agent --events json`.
-module(erlang_node).
-export([main/1]).

%% Erlang does not reconnect by itself, so dial the seed at this interval.
-define(RECONNECT_MILLISECONDS, 1000).

main([Seed]) ->
    %% Keep log messages out of the events on stdout.
    logger:set_primary_config(level, none),
    ok = net_kernel:monitor_nodes(true),
    [print(up, Peer) || Peer <- [node() | nodes()]],
    spawn_link(fun() -> connect(Seed) end),
    print_changes().

%% Connects to the seed. The `global` module then connects to all of the seed's peers.
connect(Seed) ->
    net_kernel:connect_node(Seed),
    timer:sleep(?RECONNECT_MILLISECONDS),
    connect(Seed).

print_changes() ->
    receive
        {nodeup, Peer} -> print(up, Peer);
        {nodedown, Peer} -> print(down, Peer)
    end,
    print_changes().

print(Event, Peer) ->
    Fields = [os:system_time(nanosecond), Event, Peer, length(nodes()) + 1],
    io:format("{\"t\":~b,\"event\":\"~s\",\"peer\":\"~s\",\"n\":~b}~n", Fields).
