//! Reads the file of an import, up to its first problem. Its memory does not depend on the size of the file.
//!
//! Most files have one key on each line, or are JSON. They are read as that for as long as they are, which is quick. The
//! YAML parser gets the rest.

mod feed;
mod json;
mod other_tools;
mod text;
mod yaml_map;

use std::io::BufRead;

use kvorum_admin_api::display::name_keys;

use crate::FileError;
use crate::import::Import;
use crate::line::{FileLine, JsonLine, ParsedLine, is_blank};
use text::Text;
use yaml_map::Context;

const CUT_OFF: &str = "the export was cut off here, so it may lack keys";
const UNENCODED: &str = r#""key" and "value" must be base64. Write text as a map, such as {"/app/log": "info"}; for a binary key, add "binary": true"#;
const NOT_A_KEY: &str = r#"expected one JSON object with "key" and "value", like the first line"#;

/// Adds the keys of a flat map in YAML or JSON, of JSON Lines, or of the output of `etcdctl get -w json`.
///
/// # Errors
/// Returns the first problem. The member checks more, such as the prefix and the size of each key.
pub fn read(file: &mut dyn BufRead, import: &mut Import<'_>) -> Result<(), FileError> {
    let mut text = Text::new(file)?;
    other_tools::check(text.rest())?;

    if other_tools::is_range_response(text.rest()) {
        return json::read_response(&mut text, import);
    }

    if let Some(context) = read_lines(&mut text, import)? {
        if matches!(context, Context::Braces) {
            json::read_entries(&mut text, import)?;
        }
        yaml_map::read(&mut text, &context, import)?;
    }

    if text.leased.count > 0 {
        let names = name_keys(&text.leased.first, text.leased.count);
        import.warn(format!(
            "left out because of a lease at the time of the export: {names}"
        ));
    }
    Ok(())
}

/// Reads the lines that have one key each. If anything else follows, returns where that is in its map.
fn read_lines(text: &mut Text<'_>, import: &mut Import<'_>) -> Result<Option<Context>, FileError> {
    let mut context = Context::Start;
    let mut json = JsonLines::default();

    while let Some(first) = text.first_of_line()? {
        let is_json = first == b'{';
        if is_json && import.is_empty() && !starts_json_lines(text)? {
            return Ok(Some(Context::Braces));
        }

        // Any other line goes to the YAML parser without being read to its end.
        let is_marker = import.is_empty()
            && ["---\n", "---\r\n"]
                .iter()
                .any(|marker| text.rest().starts_with(marker));
        if !b"{'\"!#\r\n".contains(&first) && !is_marker && json.count == 0 {
            return Ok(Some(context));
        }

        let line_bytes = text.line_bytes()?;
        let line = &text.rest()[..line_bytes];
        if !is_marker && !is_blank(line.as_bytes()) {
            match FileLine::parse(line.as_bytes()) {
                Some(parsed) if is_json => {
                    json.note(text.line, &parsed);
                    import.add_json(text.line, &parsed.line, line)?;
                }
                Some(parsed) => import.add_entry(text.line, &parsed.line)?,
                None if !is_json && json.count == 0 => return Ok(Some(context)),
                None if serde_json::from_str::<JsonLine<'_>>(line).is_ok() => {
                    return Err(text.error(UNENCODED));
                }
                None => return Err(text.error(NOT_A_KEY)),
            }

            let indentation = line_bytes - line.trim_start_matches(' ').len();
            context = Context::Lines { indentation };
        }
        text.consume(line_bytes);
    }

    json.finish(import).map(|()| None)
}

fn starts_json_lines(text: &mut Text<'_>) -> Result<bool, FileError> {
    // After comments, the rest may be too short to tell.
    text.read_more()?;
    Ok(other_tools::is_json_lines(text.rest()))
}

/// What the lines in JSON say about their file.
#[derive(Default)]
struct JsonLines {
    count: usize,
    last_line: usize,
    /// Number of exports that have begun, but not ended.
    open_exports: i64,
    /// The first line that may be text instead of base64.
    doubtful_line: Option<usize>,
    has_encoded: bool,
}

impl JsonLines {
    fn note(&mut self, number: usize, parsed: &ParsedLine) {
        self.count += 1;
        self.last_line = number;
        self.open_exports += parsed.marks.balance();

        if parsed.may_be_unencoded {
            self.doubtful_line.get_or_insert(number);
        } else {
            self.has_encoded = true;
        }
    }

    fn finish(self, import: &mut Import<'_>) -> Result<(), FileError> {
        // The member rejects such a file if the import would delete the keys that it lacks.
        let cut_off = (self.open_exports > 0).then(|| FileError::new(self.last_line, CUT_OFF));

        match self
            .doubtful_line
            .map(|number| FileError::new(number, UNENCODED))
        {
            // Other tools do not mark binary keys, so other lines in base64 make it only a warning.
            Some(error) if !self.has_encoded => return Err(error),
            doubt => {
                if let Some(doubt) = cut_off.or(doubt) {
                    import.warn(doubt.to_string());
                }
            }
        }
        Ok(())
    }
}
