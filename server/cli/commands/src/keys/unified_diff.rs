//! The dry run of an import as a unified diff, for the review of a pull request.

use std::io::{self, BufRead};
use std::ops::Range;

use anyhow::{Context as _, Result};
use kvorum_admin_api::display::{escape_changed_lines, escape_invisible, escaped};
use kvorum_admin_api::plan::KeyPlan;
use kvorum_admin_api::queries::ValueQuery;
use kvorum_admin_api::{base64, endpoints};
use kvorum_key_files::line::FileLine;
use similar::algorithms::{Capture, Replace, myers};
use similar::{DiffTag, group_diff_ops};

use crate::client::{AdminClient, Body};

const CONTEXT_LINES: usize = 3;

/// Prints the complete difference of each key that the plan lists. The plan itself has only excerpts.
pub(super) fn print(client: &AdminClient, plan: &KeyPlan, upload: &Body) -> Result<()> {
    let mut unread = upload.reader();

    for diff in plan.keys.iter().map(|planned| &planned.diff) {
        let key = diff.key.bytes();
        let name = escaped(&key);
        let [old, new] =
            [&diff.before, &diff.after].map(|side| side.as_ref().map_or("/dev/null", |_| &name));
        crate::print(&format!("--- {old}\n+++ {new}\n"));
        if diff.is_masked {
            crate::print("The value is masked.\n");
            continue;
        }

        let mut before = Vec::new();
        if diff.before.is_some() {
            let query = ValueQuery {
                key: None,
                key64: Some(base64::encode_url(&key)),
                revision: Some(plan.expected_revision),
                reveal: false,
            };
            client.download(endpoints::DownloadValue, &query, &mut before)?;
        }

        let mut after = Vec::new();
        if diff.after.is_some() {
            // The plan has the order of the upload, except that it lists last what it leaves out.
            let mut found = find_value(&mut *unread, &key)?;
            if found.is_none() {
                unread = upload.reader();
                found = find_value(&mut *unread, &key)?;
            }
            after =
                found.with_context(|| format!("the member lists {name}, which the file lacks"))?;
        }
        crate::print(&hunks(&before, &after));
    }

    if !plan.keys.is_empty() {
        crate::print("\n");
    }
    Ok(())
}

/// Reads an upload up to a key.
fn find_value(upload: &mut dyn BufRead, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
    for line in upload.split(b'\n') {
        if let Some(parsed) = FileLine::parse(&line?).filter(|parsed| parsed.line.key == key) {
            return Ok(Some(parsed.line.value));
        }
    }
    Ok(None)
}

fn hunks(before: &[u8], after: &[u8]) -> String {
    let (Some(old), Some(new)) = (lines(before), lines(after)) else {
        return "Binary values differ.\n".to_owned();
    };
    let mut changes = Replace::new(Capture::new());
    let Ok(()) = myers::diff(&mut changes, &old, 0..old.len(), &new, 0..new.len());

    let mut text = String::new();
    for group in group_diff_ops(changes.into_inner().into_ops(), CONTEXT_LINES) {
        let (first, last) = (group[0], group[group.len() - 1]);
        text += &format!(
            "@@ -{} +{} @@\n",
            position(first.old_range().start..last.old_range().end),
            position(first.new_range().start..last.new_range().end)
        );

        for change in group {
            let (removed, added) = (&old[change.old_range()], &new[change.new_range()]);
            let [old_text, new_text] = [removed, added].map(|lines| {
                Vec::from_iter(
                    lines
                        .iter()
                        .map(|line| line.trim_end_matches('\n').to_owned()),
                )
            });
            if change.tag() == DiffTag::Equal {
                push_lines(
                    &mut text,
                    ' ',
                    removed,
                    old_text.into_iter().map(escape_invisible),
                );
            } else {
                push_lines(
                    &mut text,
                    '-',
                    removed,
                    escape_changed_lines(&old_text, &new_text),
                );
                push_lines(
                    &mut text,
                    '+',
                    added,
                    escape_changed_lines(&new_text, &old_text),
                );
            }
        }
    }
    text
}

fn lines(value: &[u8]) -> Option<Vec<&str>> {
    let text = str::from_utf8(value)
        .ok()
        .filter(|text| !text.contains('\0'))?;
    Some(text.split_inclusive('\n').collect())
}

/// An empty range has the number of the line before it.
fn position(lines: Range<usize>) -> String {
    format!(
        "{},{}",
        lines.start + usize::from(!lines.is_empty()),
        lines.len()
    )
}

fn push_lines(
    text: &mut String,
    sign: char,
    original: &[&str],
    shown: impl IntoIterator<Item = String>,
) {
    text.extend(shown.into_iter().map(|line| format!("{sign}{line}\n")));
    if original.last().is_some_and(|line| !line.ends_with('\n')) {
        *text += "\\ No newline at end of file\n";
    }
}
