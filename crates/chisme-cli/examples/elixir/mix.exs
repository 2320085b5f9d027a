defmodule ChismeCluster.MixProject do
  use Mix.Project

  def project do
    [app: :chisme_cluster, version: "0.1.0", elixir: "~> 1.17", deps: []]
  end

  def application do
    [extra_applications: [:logger]]
  end
end
