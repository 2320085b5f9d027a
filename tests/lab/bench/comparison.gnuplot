# Plots the time to detect a dead host against false downs, as an SVG on stdout.
#
#   gnuplot -c comparison.gnuplot FIGURES     FIGURES has the output of `run bench compare`

# Returns the number of a figure, without its unit and its range.
figure(name) = real(system(sprintf("sed -n 's/^%s = //p' '%s' | cut -d ' ' -f 1 | tr -d ,", name, ARG1)))

array system_label = ["chisme", "chisme, tuned", "foca", "memberlist", "memberlist, tuned", \
    "kinship", "kinship, tuned", "kinship, fast probes", "chitchat", "chitchat, tuned", \
    "Serf", "Serf, tuned", "Erlang", "Erlang, tuned"]
array colour = ["#0072b2", "#0072b2", "#56b4e9", "#e69f00", "#e69f00", "#cc79a7", "#cc79a7", "#cc79a7", \
    "#009e73", "#009e73", "#d55e00", "#d55e00", "#555555", "#555555"]
array shape = [7, 6, 3, 15, 14, 13, 12, 2, 9, 8, 5, 4, 11, 10]

# Returns the percentage for a figure such as "2 of 9".
percent(name) = real(system(sprintf("sed -n 's/^%s = //p' '%s' | awk '{print 100 * $1 / $3}'", name, ARG1)))

set terminal svg size 940,380 font "sans-serif,13" background "white" noenhanced
set multiplot layout 1,2 margins 0.08,0.79,0.16,0.88 spacing 0.05 \
    title sprintf("%d nodes: lower left is better", figure("nodes"))
set ylabel "Dead host known to all (s)"
set logscale y
set yrange [0.5:100]
set ytics (0.5, 1, 2, 5, 10, 20, 50, 100)
set grid
do for [i = 1:|system_label|] {
    set style line i pointtype shape[i] pointsize 1.2 linewidth 2 linecolor rgb colour[i]
}

# A logarithmic axis that includes zero.
position(count) = log10(1 + count)
set xlabel "False downs in a minute at 30% loss"
set xrange [-0.2:3.2]
set xtics ("0" 0, "1" position(1), "10" position(10), "100" position(100), "1,000" position(1000))
unset key
plot for [i = 1:|system_label|] "< echo 0" \
    using (position(figure(system_label[i] . " loss"))):(figure(system_label[i] . " stop")) \
    with points linestyle i

unset ylabel
set xlabel "Process pauses of 6 s reported down (%)"
set xrange [-7:107]
set xtics (0, 25, 50, 75, 100)
set key at screen 0.8,0.5 left center Left reverse samplen 1
plot for [i = 1:|system_label|] "< echo 0" \
    using (percent(system_label[i] . " process_pause")):(figure(system_label[i] . " stop")) \
    with points linestyle i title system_label[i]
unset multiplot
