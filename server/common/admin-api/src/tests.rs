//! Round trips of all types through JSON.

use crate::*;

#[test]
fn base64_matches_rfc_4648_vectors() {
    let vectors = [
        ("", ""),
        ("f", "Zg=="),
        ("fo", "Zm8="),
        ("foo", "Zm9v"),
        ("foob", "Zm9vYg=="),
        ("fooba", "Zm9vYmE="),
        ("foobar", "Zm9vYmFy"),
    ];
    for (plain, encoded) in vectors {
        assert_eq!(base64::encode(plain.as_bytes()), encoded);
        assert_eq!(base64::decode(encoded).as_deref(), Some(plain.as_bytes()));
    }
}

#[test]
fn base64_round_trips_all_bytes() {
    let bytes: Vec<u8> = (0..=255).collect();
    for start in 0..4 {
        let part = &bytes[start..];
        assert_eq!(base64::decode(&base64::encode(part)).as_deref(), Some(part));
        assert_eq!(
            base64::decode(&base64::encode_url(part)).as_deref(),
            Some(part)
        );
    }
}

#[test]
fn rejects_invalid_base64() {
    // Single digit, text after the padding, a space, non-zero padding bits, characters outside the alphabet.
    for text in ["A", "Zg==Zg==", "Z g=", "ZZ==", "Zm9=", "ÄÖ"] {
        assert_eq!(base64::decode(text), None, "{text}");
    }
}

#[test]
fn binary_byte_string_round_trips() {
    let binary = ByteString::new(&[0xff, 0, 0x80]);
    assert_eq!(binary.text, None);
    assert_eq!(binary.bytes(), [0xff, 0, 0x80]);
}

#[test]
fn overview_event_round_trips() {
    let overview = Overview {
        alarms: vec![Alarm {
            kind: "NOSPACE".into(),
            member_id: MemberId(0xff),
        }],
        ..Overview::default()
    };

    let sample = MetricsSample {
        sync: Some(LatencyQuantiles {
            p50_ms: 0.5,
            p99_ms: 2.25,
        }),
        ..MetricsSample::default()
    };

    for event in [
        OverviewEvent::Full { overview },
        OverviewEvent::Sample { sample },
    ] {
        let text = serde_json::to_string(&event).expect("plain types serialize");
        assert_eq!(
            serde_json::from_str::<OverviewEvent>(&text).expect("own output parses"),
            event
        );
    }
}

#[test]
fn check_of_a_later_release_counts_toward_the_summary() {
    use health::{CheckName, CheckSeverity, HealthCheck, Severity, summarize};

    let check = HealthCheck::new(
        CheckName::Quota,
        CheckSeverity::Critical,
        "New problem",
        String::new(),
    );
    let mut json = serde_json::json!(Overview::default());
    json["checks"] = serde_json::json!([check]);
    json["checks"][0]["name"] = "not-invented-yet".into();

    let overview: Overview = serde_json::from_str(&json.to_string()).expect("any name is accepted");
    let summary = summarize(&overview);
    assert_eq!(overview.checks[0].name, CheckName::Other);
    assert_eq!(
        (summary.severity, &*summary.title),
        (Severity::Critical, "New problem")
    );
}
