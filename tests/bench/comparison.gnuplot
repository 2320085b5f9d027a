# Plots the time to detect a dead host against idle traffic, as an SVG on stdout.
#
#   gnuplot -c comparison.gnuplot FIGURES     FIGURES has the output of `run compare`

# Returns the number of a figure, without its unit.
figure(name) = real(system(sprintf("sed -n 's/^%s = //p' '%s' | tr -cd '0-9.'", name, ARG1)))

array system_label = ["chisme", "chisme, down-after 1 s", "chitchat", "kinship", \
    "chisme agent", "chisme agent, down-after 1 s", "Serf", "Erlang"]
array kind = [" (library)", " (library)", " (library)", " (library)", "", "", " (agent)", " (runtime)"]
array colour = ["#0072b2", "#0072b2", "#009e73", "#cc79a7", "#56b4e9", "#56b4e9", "#d55e00", "#555555"]
array shape = [7, 6, 9, 13, 5, 4, 15, 11]

set terminal svg size 780,380 font "sans-serif,13" background "white" noenhanced
set title sprintf("%d nodes: lower left is better", figure("nodes"))
set xlabel "Idle traffic per node (B/s)"
set ylabel "Dead host known to all (s)"
set logscale xy
set xrange [90:11000]
set yrange [0.5:100]
set xtics (100, 300, "1,000" 1000, "3,000" 3000, "10,000" 10000)
set ytics (0.5, 1, 2, 5, 10, 20, 50, 100)
set grid
set key outside right center Left reverse spacing 1.5

plot for [i = 1:|system_label|] \
    "< echo 0" using (figure(system_label[i] . " sent")):(figure(system_label[i] . " stop")) \
    with points pointtype shape[i] pointsize 1.2 linewidth 2 linecolor rgb colour[i] \
    title system_label[i] . kind[i]
