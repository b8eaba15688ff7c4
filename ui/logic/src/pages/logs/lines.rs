//! Recent log lines from all members, merged by time.

use kvorum_admin_api::queries::LogQuery;
use kvorum_admin_api::{LogPage, MemberId, MemberReport, MemberResponse};

use crate::charts::history::missing;

/// Maximum number of retained lines. The download must fit into a data URL, which is limited to 2 MiB.
const LINES_MAX: usize = 1000;

/// Log line as it is displayed.
#[derive(Clone, Debug, PartialEq)]
pub struct LogEntry {
    pub id: u64,
    pub time: String,
    pub level: &'static str,
    /// Member, component and message.
    pub text: String,
}

/// Lines of all members that match a filter.
#[derive(Debug, Default)]
pub struct LogLines {
    filter: LogQuery,
    /// Member ID and the sequence number of the last line read from that member.
    positions: Vec<(MemberId, u64)>,
    /// Lines, oldest first.
    pub lines: Vec<LogEntry>,
    /// Name of each member that did not respond, with the reason.
    pub missing: Vec<(String, String)>,
    last_id: u64,
}

impl LogLines {
    /// Returns the query for the next lines that match `filter`.
    pub fn request(&self, filter: &LogQuery) -> LogQuery {
        let positions = self.positions.iter().filter(|_| self.filter == *filter);
        let after = Vec::from_iter(positions.map(|(id, number)| format!("{id}:{number}")));
        LogQuery {
            after: after.join(","),
            ..filter.clone()
        }
    }

    /// Merges the responses to [`request`](Self::request). Returns `true` if the view needs to be updated.
    pub fn apply(&mut self, filter: &LogQuery, reports: Vec<MemberReport<LogPage>>) -> bool {
        let has_new_filter = self.filter != *filter;
        if has_new_filter {
            self.filter = filter.clone();
            self.positions.clear();
            self.lines.clear();
        }

        let last_id = self.last_id;
        let is_cluster = reports.len() > 1;
        let missing = missing(&reports);
        let is_changed = has_new_filter || missing != self.missing;
        self.missing = missing;

        for report in reports {
            let name = report.label();
            let MemberResponse::Report(page) = report.response else {
                continue;
            };

            match self
                .positions
                .iter_mut()
                .find(|(id, _)| *id == report.member_id)
            {
                Some(position) => position.1 = page.last,
                None => self.positions.push((report.member_id, page.last)),
            }

            if let Some(first) = page.lines.first().filter(|_| page.is_truncated) {
                let note = format!(
                    "Lines from {name} may be missing: it restarted or its log buffer overflowed."
                );
                self.push(first.time.clone(), "note", note);
            }

            for line in page.lines {
                let text = format!("{}: {}", line.component, line.text);
                let text = if is_cluster {
                    format!("{name} {text}")
                } else {
                    text
                };
                self.push(line.time, line.level.name(), text);
            }
        }

        if self.last_id > last_id {
            // The sort is stable, so lines with equal timestamps keep their order.
            self.lines.sort_by(|a, b| a.time.cmp(&b.time));
            let excess = self.lines.len().saturating_sub(LINES_MAX);
            self.lines.drain(..excess);
        }

        is_changed || self.last_id > last_id
    }

    fn push(&mut self, time: String, level: &'static str, text: String) {
        self.last_id += 1;
        self.lines.push(LogEntry {
            id: self.last_id,
            time,
            level,
            text,
        });
    }

    /// Returns the lines as plain text for download.
    pub fn to_text(&self) -> String {
        let lines = self.lines.iter();
        lines
            .map(|line| format!("{} {} {}\n", line.time, line.level, line.text))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{LogLevel, LogLine};

    use super::*;

    fn page(member: &str, lines: &[(&str, &str)], last: u64) -> MemberReport<LogPage> {
        let line = |(time, text): &(&str, &str)| LogLine {
            time: (*time).into(),
            level: LogLevel::Info,
            component: "member".into(),
            text: (*text).into(),
        };
        MemberReport {
            member_id: member.parse().expect("the ID is hexadecimal"),
            member_name: member.into(),
            is_self: false,
            response: MemberResponse::Report(LogPage {
                lines: lines.iter().map(line).collect(),
                last,
                is_truncated: false,
            }),
        }
    }

    fn texts(lines: &LogLines) -> Vec<&str> {
        lines.lines.iter().map(|line| &*line.text).collect()
    }

    #[test]
    fn merges_members_by_time() {
        let (mut lines, all) = (LogLines::default(), LogQuery::default());
        assert_eq!(lines.request(&all).after, "");
        let unreachable = MemberReport {
            response: MemberResponse::Missing("no response".into()),
            ..page("c", &[], 0)
        };
        assert!(lines.apply(
            &all,
            vec![
                page("a", &[("1", "starts"), ("4", "leads")], 12),
                page("b", &[("2", "starts"), ("4", "follows")], 30),
                unreachable.clone(),
            ]
        ));
        assert_eq!(
            texts(&lines),
            [
                "a member: starts",
                "b member: starts",
                "a member: leads",
                "b member: follows"
            ]
        );
        assert_eq!(lines.missing.len(), 1);
        assert_eq!(lines.request(&all).after, "a:12,b:30");

        // The position advances even without new lines.
        assert!(!lines.apply(
            &all,
            vec![page("a", &[], 13), page("b", &[], 30), unreachable]
        ));
        assert_eq!(lines.request(&all).after, "a:13,b:30");

        // A line that arrives late is sorted into position.
        let mut restarted = page("b", &[("3", "late")], 2);
        if let MemberResponse::Report(page) = &mut restarted.response {
            page.is_truncated = true;
        }

        assert!(lines.apply(&all, vec![page("a", &[("5", "last")], 14), restarted]));
        assert!(texts(&lines)[2].starts_with("Lines from b may be missing"));
        assert_eq!(texts(&lines)[3], "b member: late");
        assert!(lines.to_text().ends_with("\n5 info a member: last\n"));
        assert!(lines.missing.is_empty());

        // Another filter starts from the beginning.
        let errors = LogQuery {
            level: LogLevel::Error,
            ..all
        };
        assert_eq!(lines.request(&errors), errors);
        assert!(lines.apply(&errors, vec![page("a", &[], 14)]));
        assert!(lines.lines.is_empty());
    }

    #[test]
    fn retains_latest_lines() {
        let (mut lines, all) = (LogLines::default(), LogQuery::default());
        let many = vec![("1", "old"); LINES_MAX];
        lines.apply(&all, vec![page("a", &many, 1)]);
        lines.apply(&all, vec![page("a", &[("2", "new")], 2)]);
        assert_eq!(lines.lines.len(), LINES_MAX);
        assert_eq!(texts(&lines).last(), Some(&"member: new"));
    }
}
