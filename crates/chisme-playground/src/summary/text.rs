//! Formats text for a report.

/// Formats seconds with the precision that a reader needs: `640 ms`, `4.2 s` or `17 min 9 s`.
pub(super) fn duration(seconds: f64) -> String {
    let whole = seconds.round() as u64;
    match seconds {
        ..0.000_5 => "0 s".to_owned(),
        ..0.999_5 => format!("{:.0} ms", seconds * 1e3),
        ..59.95 => format!("{} s", (seconds * 10.0).round() / 10.0),
        ..3_599.5 => in_two_units(whole, "min", "s"),
        _ => in_two_units((whole + 30) / 60, "h", "min"),
    }
}

fn in_two_units(count: u64, large: &str, small: &str) -> String {
    match count % 60 {
        0 => format!("{} {large}", count / 60),
        rest => format!("{} {large} {rest} {small}", count / 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_human_units() {
        let seconds = [0.0, 0.64, 0.9999, 4.24, 59.97, 1_028.92, 3_599.8, 3_790.0];
        let texts = ["0 s", "640 ms", "1 s", "4.2 s", "1 min", "17 min 9 s", "1 h", "1 h 3 min"];
        assert_eq!(seconds.map(duration), texts);
    }
}
