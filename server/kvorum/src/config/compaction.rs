//! Auto-compaction settings, in etcd's syntax.

use kvorum_member::CompactionPolicy;
use kvorum_member::auto_compaction::Retention;
use kvorum_proto::parse_duration;

use super::error::InvalidValue;
use super::options;
use super::parser::ConfigParser;

/// Shortest period: ten checks, 10 ms apart.
const PERIOD_MS_MIN: u64 = 100;
/// Longest period: etcd counts nanoseconds in 63 bits.
const PERIOD_MS_MAX: u64 = 9_223_372_036_854;

pub(super) fn read(parser: &mut ConfigParser) -> Option<CompactionPolicy> {
    let by_period = parser.read(options::AUTO_COMPACTION_MODE, |text| match text {
        "periodic" => Ok(true),
        "revision" => Ok(false),
        _ => Err("use periodic or revision".into()),
    })?;
    parser.read(options::AUTO_COMPACTION_RETENTION, |text| {
        let retention = match text {
            "auto" => return Ok(CompactionPolicy::BySize),
            _ if by_period => period(text)?,
            _ => count(text)?,
        };
        Ok(retention.map_or(CompactionPolicy::Never, CompactionPolicy::Retain))
    })
}

fn count(text: &str) -> Result<Option<Retention>, InvalidValue> {
    let kept: Option<i64> = text.parse().ok().filter(|kept| *kept >= 0);
    let kept = kept.ok_or("must be a number of revisions, or 0 to keep all")?;
    Ok((kept > 0).then_some(Retention::Revisions(kept)))
}

/// Parses a period. A number without a unit means hours, as in etcd.
fn period(text: &str) -> Result<Option<Retention>, InvalidValue> {
    let bare = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let period_ms = if bare {
        let hours: Option<u64> = text.parse().ok();
        hours.and_then(|hours| hours.checked_mul(3_600_000))
    } else {
        let period = parse_duration(text)?;
        // Rounded up, because 0 disables compaction.
        u64::try_from(period.as_nanos().div_ceil(1_000_000)).ok()
    };
    match period_ms {
        Some(0) => Ok(None),
        Some(PERIOD_MS_MIN..=PERIOD_MS_MAX) => Ok(period_ms.map(Retention::Period)),
        Some(..PERIOD_MS_MIN) => Err(format!("must be 0 or at least {PERIOD_MS_MIN}ms").into()),
        _ => Err("duration out of range".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_periods() {
        let hours = |n: u64| Ok(Some(Retention::Period(n * 3_600_000)));
        assert_eq!(period("0"), Ok(None));
        assert_eq!(period("0s"), Ok(None));
        assert_eq!(period("10"), hours(10));
        assert_eq!(period("1h"), hours(1));
        assert_eq!(period("0h60m0s"), hours(1));
        assert_eq!(period("1.5h"), period("90m"));
        assert_eq!(period("5m"), Ok(Some(Retention::Period(300_000))));
        assert_eq!(period("1m30s"), Ok(Some(Retention::Period(90_000))));

        for bad in [
            "",
            "-1",
            "h",
            "10ms",
            "500us",
            "1h30",
            "5 m",
            "99999999999999999999",
        ] {
            assert!(period(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn parses_revision_counts() {
        assert_eq!(count("0"), Ok(None));
        assert_eq!(count("1000"), Ok(Some(Retention::Revisions(1000))));
        for bad in ["", "-1", "1h", "1e3"] {
            assert!(count(bad).is_err(), "{bad:?}");
        }
    }
}
