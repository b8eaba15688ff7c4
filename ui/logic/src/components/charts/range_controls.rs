//! Validation of a custom time range.

use crate::charts::chart_span::{SPAN_MAX_S, SPAN_MIN_S};

/// Checks an absolute range, in Unix seconds. The error is shown to the user.
pub fn check_range(from: u64, to: u64, now: u64) -> Result<(u64, u64), &'static str> {
    match to.saturating_sub(from) {
        _ if from >= now => Err("The range starts in the future. Choose an earlier start."),
        ..SPAN_MIN_S => Err("The end must be at least 10 seconds after the start."),
        SPAN_MIN_S..=SPAN_MAX_S => Ok((from, to)),
        _ => Err("The range is longer than 14 days. Choose a shorter one."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_ranges() {
        assert_eq!(check_range(100, 160, 150), Ok((100, 160)));
        for (from, to) in [(160, 100), (100, 105), (200, 300), (0, SPAN_MAX_S + 1)] {
            assert!(check_range(from, to, 170).is_err(), "{from} to {to}");
        }
    }
}
