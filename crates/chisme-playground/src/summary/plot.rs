//! Draws a line plot.
//!
//! The lines are an SVG that stretches with the page. The labels are HTML elements with positions
//! in percent, so their text stays legible at any width.

use maud::{Html, html};

/// The number of colours in `play.css`.
pub(super) const COLOURS: usize = 6;

/// The most intervals on an axis.
const MAX_INTERVALS: f64 = 4.0;

pub(super) struct Plot {
    pub(super) title: String,
    /// Says what the axes mean.
    pub(super) note: String,
    /// The labels of each axis, with their positions from 0 to 1.
    pub(super) x_ticks: Vec<(f64, String)>,
    pub(super) y_ticks: Vec<(f64, String)>,
    /// The marks, whose positions also range from 0 to 1.
    pub(super) marks: Vec<Mark>,
}

pub(super) enum Mark {
    Line {
        colour: usize,
        points: Vec<(f64, f64)>,
    },
    /// A dot on a vertical bar from `low` to `high`, with a tooltip.
    Range {
        colour: usize,
        x: f64,
        low: f64,
        middle: f64,
        high: f64,
        title: String,
    },
    /// A text above a position.
    Label {
        x: f64,
        y: f64,
        text: String,
    },
}

/// An axis from zero to a round number.
pub(super) struct Scale {
    step: f64,
    intervals: u32,
}

impl Scale {
    /// Returns an axis that includes `max`. Its step is `min_step` times 1, 2, 5, 10, 20 and so on.
    pub(super) fn new(max: f64, min_step: f64) -> Self {
        let mut step = min_step;
        for factor in [2.0, 2.5, 2.0].into_iter().cycle() {
            if step * MAX_INTERVALS >= max {
                break;
            }
            step *= factor;
        }
        Self { step, intervals: ((max / step).ceil() as u32).max(1) }
    }

    pub(super) fn position(&self, value: f64) -> f64 {
        value / (self.step * f64::from(self.intervals))
    }

    pub(super) fn ticks(&self, format: impl Fn(f64) -> String) -> Vec<(f64, String)> {
        let values = (0..=self.intervals).map(|count| self.step * f64::from(count));
        values.map(|value| (self.position(value), format(value))).collect()
    }
}

impl Plot {
    pub(super) fn to_html(&self) -> Html {
        html! {
            figure {
                figcaption { b { (self.title) } " " (self.note) }
                div.plot {
                    svg viewBox="0 0 100 100" preserveAspectRatio="none" {
                        @for (y, _) in &self.y_ticks { path.grid d={ "M" (point(0.0, *y)) "H100" } {} }
                        @for mark in &self.marks { (mark.shape()) }
                    }
                    @for (y, text) in &self.y_ticks { (label("y", 0.0, *y, text)) }
                    @for (x, text) in &self.x_ticks { (label("x", *x, 0.0, text)) }
                    @for mark in &self.marks {
                        @if let Mark::Label { x, y, text } = mark { (label("value", *x, *y, text)) }
                    }
                }
            }
        }
    }
}

impl Mark {
    fn shape(&self) -> Html {
        match self {
            Self::Line { colour, points } => {
                let points: Vec<String> = points.iter().map(|&(x, y)| point(x, y)).collect();
                html! { polyline class={ "c" (colour) } points=(points.join(" ")) {} }
            }
            Self::Range { colour, x, low, middle, high, title } => html! {
                g class={ "c" (colour) } {
                    title { (title) }
                    path.range d={ "M" (point(*x, *low)) "L" (point(*x, *high)) } {}
                    path.dot d={ "M" (point(*x, *middle)) "h0" } {}
                }
            },
            Self::Label { .. } => Html::default(),
        }
    }
}

fn point(x: f64, y: f64) -> String {
    format!("{:.2},{:.2}", x * 100.0, 100.0 - y * 100.0)
}

fn label(class: &str, x: f64, y: f64, text: &str) -> Html {
    let place = format!("left:{:.2}%;bottom:{:.2}%", x * 100.0, y * 100.0);
    html! { span class=(class) style=(place) { (text) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axis_ends_at_a_round_number() {
        for (max, last) in [(0.0, "1"), (3.0, "3"), (4.5, "6"), (17.0, "20"), (2_900.0, "3000")] {
            let ticks = Scale::new(max, 1.0).ticks(|value| value.to_string());
            assert_eq!(ticks.last(), Some(&(1.0, last.to_owned())));
        }
    }
}
