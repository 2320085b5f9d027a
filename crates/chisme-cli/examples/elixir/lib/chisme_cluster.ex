defmodule ChismeCluster do
  @moduledoc """
  Connects BEAM nodes, with a chisme agent as their discovery and failure detector.

  The agent runs as a port, under the name of this node. Each member is therefore a node to connect
  to. Add it to the supervision tree of a distributed node, on OTP 27 or later:

      children = [{ChismeCluster, args: ["--connect", "app.example.com"]}]

  ## Options

    * `:args` - further arguments of `chisme agent`
    * `:executable` - the path or name of the program. Default: `"chisme"`
  """

  use GenServer
  require Logger

  # How often to retry connecting to members that are not connected.
  @connect_interval_ms 2_000

  # The delay before restarting an agent that has exited.
  @restart_delay_ms 1_000

  @max_line_bytes 65_536

  # The agent's exit status for invalid arguments, which a restart would not fix.
  @usage_error 2

  @doc "Starts the agent, and keeps this node connected to its members."
  def start_link(options), do: GenServer.start_link(__MODULE__, options, name: __MODULE__)

  @impl true
  def init(options) do
    name = Keyword.get(options, :executable, "chisme")
    executable = System.find_executable(name) || raise "cannot find the program #{name}"
    Node.alive?() || raise "this node is not distributed: start it with --name or --sname"

    :timer.send_interval(@connect_interval_ms, :connect)
    send(self(), :start_agent)
    {:ok, %{executable: executable, args: Keyword.get(options, :args, []), members: MapSet.new()}}
  end

  @impl true
  def handle_info(:start_agent, state) do
    name_flag = if :net_kernel.longnames(), do: "--name", else: "--sname"
    name = to_member(node())
    args = ["agent", name_flag, name, "--events", "json", "--exit-on-stdin-close", "true"]
    options = [:binary, :exit_status, line: @max_line_bytes, args: args ++ state.args]
    Port.open({:spawn_executable, state.executable}, options)
    {:noreply, state}
  end

  def handle_info({_port, {:data, {:eol, line}}}, state) do
    {:noreply, %{state | members: handle_event(:json.decode(line), state.members)}}
  end

  def handle_info({_port, {:exit_status, @usage_error}}, state) do
    {:stop, :invalid_agent_settings, state}
  end

  # Restart the agent but keep the BEAM connections, because the other nodes are unaffected.
  def handle_info({_port, {:exit_status, status}}, state) do
    Logger.warning("the chisme agent has exited with status #{status}, restarting it")
    Process.send_after(self(), :start_agent, @restart_delay_ms)
    {:noreply, %{state | members: MapSet.new()}}
  end

  def handle_info(:connect, state) do
    Enum.each(MapSet.difference(state.members, MapSet.new(Node.list())), &connect/1)
    {:noreply, state}
  end

  # Ignore other messages, such as a partial last line from a killed agent.
  def handle_info(_other, state), do: {:noreply, state}

  defp handle_event(%{"event" => "up", "peer" => peer}, members) do
    connect(to_node(peer))
    MapSet.put(members, to_node(peer))
  end

  # Disconnect only if the host is unresponsive. After any other `down` or `left`, the node may just
  # have lost its agent. If the node did exit, its host closes the connection anyway.
  defp handle_event(%{"event" => event, "peer" => peer} = line, members)
       when event in ["down", "left"] do
    if line["down_cause"]["reason"] == "no_response", do: Node.disconnect(to_node(peer))
    MapSet.delete(members, to_node(peer))
  end

  defp handle_event(_other, members), do: members

  # A member's name cannot contain colons, so app@fdaa::1 is the member app@ipv6-fdaa--1.ipv6.
  defp to_member(node) do
    [name, host] = String.split("#{node}", "@")
    if host =~ ":", do: "#{name}@ipv6-#{String.replace(host, ":", "-")}.ipv6", else: "#{node}"
  end

  defp to_node(member) do
    case Regex.run(~r/^(.+)@ipv6-(.+)\.ipv6$/, member) do
      [_, name, host] -> :"#{name}@#{String.replace(host, "-", ":")}"
      nil -> String.to_atom(member)
    end
  end

  # Connect in a separate process, because an attempt can block for seconds.
  defp connect(peer), do: spawn(Node, :connect, [peer])
end
