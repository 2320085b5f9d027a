# Plots the failed requests after a node has lost power, as an SVG on stdout.
#
#   gnuplot -c power-loss.gnuplot CURVES     CURVES is the folder that `run kubernetes-bench` wrote

set terminal svg size 940,330 font "sans-serif,13" background "white" noenhanced
set title "A Kubernetes node with one of four pods loses power. Each caller sends 10 requests a second."
set xlabel "Seconds after the power loss"
set ylabel "Failed requests so far"
set xrange [0:60]
set yrange [0:*]
set offsets 0, 0, 5, 0
set grid
set key outside right center Left reverse samplen 2.5 spacing 1.4

# Traefik's line is the widest, so that it still shows where the agent's line covers it.
curve(caller) = ARG1 . "/" . caller
plot curve("service") with steps linewidth 2.5 linecolor rgb "#d55e00" title "Service", \
    curve("tuned") with steps linewidth 1.5 dashtype 2 linecolor rgb "#555555" title "Service, tuned control plane", \
    curve("retries") with steps linewidth 1.5 dashtype 3 linecolor rgb "#d55e00" title "Service, three tries", \
    curve("pool") with steps linewidth 1.5 dashtype 4 linecolor rgb "#cc79a7" title "Service, pooled connections", \
    curve("traefik") with steps linewidth 5 linecolor rgb "#009e73" title "Traefik with chisme", \
    curve("agent") with steps linewidth 2.5 linecolor rgb "#0072b2" title "Asking chisme's agent"
