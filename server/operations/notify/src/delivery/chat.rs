//! Slack's format, which Mattermost and Discord also accept.
//!
//! Those two find mentions and links in any text but code. So whatever a user or a client may have chosen is sent as code.

use kvorum_admin_api::notifications::AlertChange;
use serde_json::{Value, json};

use super::message::Message;
use crate::decision::shorten;

/// Discord rejects more characters than this, and the others allow more.
const TEXT_BYTES_MAX: usize = 2000;
const NAME_BYTES_MAX: usize = 80;

/// Returns the body of the request.
pub(super) fn json(message: Message<'_>) -> Value {
    json!({ "text": message.fit(TEXT_BYTES_MAX, text) })
}

fn text(message: Message<'_>) -> String {
    let mut lines = Vec::new();
    for change in message.changes() {
        lines.push(headline(change));

        // On one line, this is a block for Slack and Discord, and a span for Mattermost.
        let detail = message.detail(change);
        if !detail.is_empty() {
            lines.push(format!("```{}```", escape(&detail)));
        }
    }
    if lines.is_empty() {
        lines.push(format!("*{}*", message.notification.summary()));
    }
    lines.push(message.ending(&name(&message.notification.member)));

    let cluster = name(&message.origin.cluster_name);
    format!("{cluster} {}", lines.join("\n"))
}

fn headline(change: &AlertChange) -> String {
    let title = format!("*{}: {}*", change.label(), escape(&change.title));
    match change.subject.as_str() {
        "" => title,
        subject => format!("{title} {}", name(subject)),
    }
}

/// Returns a code span. An empty one would pair with the next backtick, so there is none for an empty name.
fn name(text: &str) -> String {
    match escape(&shorten(text, NAME_BYTES_MAX)).trim() {
        "" => String::new(),
        text => format!("`{text}`"),
    }
}

/// Removes what ends code, or has an effect even inside it.
fn escape(text: &str) -> String {
    text.replace('`', "'")
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace("@everyone", "@\u{200b}everyone")
        .replace("@here", "@\u{200b}here")
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::health::CheckSeverity;
    use kvorum_admin_api::notifications::{AlertEvent, Notification};

    use super::*;
    use crate::Origin;

    fn rendered(subjects: &[String], detail: &str) -> String {
        let change = |subject: &String| AlertChange {
            event: AlertEvent::Firing,
            check: "application-rejected".into(),
            subject: subject.clone(),
            severity: CheckSeverity::Warning,
            title: "Application rejected".into(),
            detail: detail.into(),
            since_unix_ms: 0,
        };
        let notification = Notification {
            id: "1".into(),
            unix_ms: 0,
            member: "kv1".into(),
            changes: subjects.iter().map(change).collect(),
            deliveries: Vec::new(),
        };
        let origin = Origin {
            cluster_name: subjects[0].clone(),
            console_url: Some("https://kv1:2382".into()),
            ..Origin::default()
        };

        let body = json(Message::new(&origin, &notification));
        body["text"].as_str().expect("a text").to_owned()
    }

    #[test]
    fn large_incident_fits_and_names_every_subject() {
        let subjects = Vec::from_iter((0..12).map(|number| format!("till-{number:02}")));
        let text = rendered(&subjects, &"<ä".repeat(200));

        assert!(text.chars().count() <= 2000, "{text}");
        assert!(subjects.iter().all(|subject| text.contains(subject)));
        assert!(text.ends_with("https://kv1:2382"), "{text}");
    }

    #[test]
    fn counts_the_changes_that_do_not_fit() {
        let text = rendered(&vec!["&".repeat(80); 12], "");

        assert!(text.len() <= 2000, "{text}");
        assert!(text.contains("The console shows 9 more."), "{text}");
    }

    #[test]
    fn users_text_stays_inside_code() {
        let chosen = "``` @channel ` @everyone\n<!here> [log in](https://example.com)";
        let text = rendered(&[chosen.to_owned()], chosen);

        let spans = text.replace("```", "`");
        let outside = String::from_iter(spans.split('`').step_by(2));
        assert!(!outside.contains(['@', '[']), "{text}");
        assert!(!text.contains("@everyone") && !text.contains('<'), "{text}");
    }
}
