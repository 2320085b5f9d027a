# A node that prints its connections whenever they change.
:net_kernel.monitor_nodes(true)
options = [executable: System.fetch_env!("CHISME"), args: System.argv()]
{:ok, _} = Supervisor.start_link([{ChismeCluster, options}], strategy: :one_for_one)

Stream.repeatedly(fn ->
  receive do
    {change, peer} -> IO.puts("#{change} #{peer}")
  end
end)
|> Stream.run()
