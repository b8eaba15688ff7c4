//! Snapshot status in etcdutl's output formats.

use std::fmt::Display;

use kvorum_backup::SnapshotStatus;
use kvorum_ctl::{format_bytes, format_table};
use serde_json::Value;

/// Output formats of `etcdutl`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum OutputFormat {
    Simple,
    Fields,
    Json,
    Table,
}

/// Output field. The table header is derived from its JSON name.
pub(crate) struct Field {
    name: &'static str,
    json: Value,
    shown: String,
}

impl Field {
    /// Creates a field that is displayed the same way in all formats.
    pub(crate) fn new(name: &'static str, value: impl Display + Into<Value>) -> Self {
        let shown = value.to_string();
        Self {
            name,
            json: value.into(),
            shown,
        }
    }

    fn shown(self, shown: String) -> Self {
        Self { shown, ..self }
    }

    /// Returns the column header: the name split into uppercase words.
    fn head(&self) -> String {
        // etcdutl uses the singular in JSON and the plural in tables.
        if self.name == "totalKey" {
            return "TOTAL KEYS".to_owned();
        }

        let letters = self.name.chars().map(|letter| {
            if letter.is_uppercase() {
                format!(" {letter}")
            } else {
                letter.to_uppercase().to_string()
            }
        });
        letters.collect()
    }

    /// Returns the line for the `fields` format, with the unquoted JSON value.
    fn line(&self) -> String {
        let head = self.head().to_lowercase();
        let name = head.strip_prefix("total ").unwrap_or(&head);
        let (first, rest) = name.split_at(1);
        let value = self
            .json
            .as_str()
            .map(str::to_owned)
            .unwrap_or_else(|| self.json.to_string());
        format!("\"{}{rest}\" : {value}\n", first.to_uppercase())
    }
}

/// Formats the status of a snapshot, with a final newline.
pub(crate) fn show(status: &SnapshotStatus, format: OutputFormat) -> String {
    // Always set: the CLI does not limit the number of keys it counts.
    let total_keys = status.total_keys;
    let fields = [
        Field::new("hash", status.hash).shown(format!("{:x}", status.hash)),
        Field::new("revision", status.revision),
        Field::new("totalKey", total_keys),
        Field::new("totalSize", status.total_size)
            .shown(format_bytes(status.total_size.cast_signed())),
        Field::new("version", status.version.clone()),
    ];
    show_fields(&fields, format)
}

/// Formats one row of values, with a final newline.
pub(crate) fn show_fields(fields: &[Field], format: OutputFormat) -> String {
    match format {
        OutputFormat::Simple => {
            let shown: Vec<_> = fields.iter().map(|field| field.shown.as_str()).collect();
            shown.join(", ") + "\n"
        }
        OutputFormat::Fields => {
            let lines = fields.iter().map(Field::line);
            lines.collect()
        }
        OutputFormat::Json => {
            let fields = fields
                .iter()
                .map(|field| format!("\"{}\":{}", field.name, field.json));
            format!("{{{}}}\n", fields.collect::<Vec<_>>().join(","))
        }
        OutputFormat::Table => table(fields),
    }
}

fn table(fields: &[Field]) -> String {
    let titles: Vec<String> = fields.iter().map(Field::head).collect();
    let headers: Vec<&str> = titles.iter().map(String::as_str).collect();
    let row = fields.iter().map(|field| field.shown.clone()).collect();
    format_table(&headers, &[row])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_sizes_like_etcdutl() {
        // Output of `etcdctl snapshot status` for files of these sizes.
        for (bytes, shown) in [
            (0, "0 B"),
            (999, "999 B"),
            (1000, "1.0 kB"),
            (20_480, "20 kB"),
            (25_600, "26 kB"),
            (1_234_567, "1.2 MB"),
            (82_854_982, "83 MB"),
            (9_960_000, "10 MB"),
        ] {
            assert_eq!(format_bytes(bytes), shown, "{bytes}");
        }
    }

    #[test]
    fn formats_status_in_all_formats() {
        let status = SnapshotStatus {
            hash: 0xfe01_cf57,
            revision: 10,
            total_keys: 7,
            total_size: 2_100_000,
            version: "3.6.0".into(),
        };
        assert_eq!(
            show(&status, OutputFormat::Simple),
            "fe01cf57, 10, 7, 2.1 MB, 3.6.0\n"
        );
        assert_eq!(
            show(&status, OutputFormat::Json),
            "{\"hash\":4261531479,\"revision\":10,\"totalKey\":7,\"totalSize\":2100000,\"version\":\"3.6.0\"}\n"
        );
        assert_eq!(
            show(&status, OutputFormat::Fields),
            "\"Hash\" : 4261531479\n\"Revision\" : 10\n\"Keys\" : 7\n\"Size\" : 2100000\n\"Version\" : 3.6.0\n"
        );

        assert_eq!(
            show(&status, OutputFormat::Table),
            "\
+----------+----------+------------+------------+---------+
|   HASH   | REVISION | TOTAL KEYS | TOTAL SIZE | VERSION |
+----------+----------+------------+------------+---------+
| fe01cf57 |       10 |          7 |     2.1 MB |   3.6.0 |
+----------+----------+------------+------------+---------+
"
        );
    }
}
