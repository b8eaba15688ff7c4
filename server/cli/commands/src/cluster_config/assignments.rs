//! Parses the arguments of `kvorum config set`.

use std::io;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use kvorum_admin_api::settings::SettingChanges;
use kvorum_pki::{redact, text_file};
use kvorum_settings::{self as catalog, VALUE_BYTES_MAX};

/// Returns the changes in `NAME=VALUE` or `NAME VALUE` arguments and in `NAME=FILE` arguments.
pub(super) fn parse(assignments: &[String], files: &[String]) -> Result<SettingChanges> {
    let mut changes = SettingChanges::default();
    let mut add = |name: &str, value: String| match changes.0.insert(name.to_owned(), Some(value)) {
        Some(_) => bail!("{name} is specified twice"),
        None => Ok(()),
    };

    let mut arguments = assignments.iter();
    while let Some(argument) = arguments.next() {
        let pair = argument.split_once('=');
        let name = pair.map_or(argument.as_str(), |(name, _)| name);
        if catalog::cluster_setting(name).is_some_and(|definition| definition.is_secret) {
            bail!(
                "{name} is a secret, and other users can see command lines: use --from-file {name}=FILE, or --from-file {name}=- for standard input"
            );
        }

        let value = pair
            .map(|(_, value)| value)
            .or_else(|| arguments.next().map(String::as_str))
            .context("missing value after the last argument: write NAME=VALUE")?;
        add(name, value.to_owned())?;
    }

    for argument in files {
        let (name, path) = argument
            .split_once('=')
            .context("--from-file expects NAME=FILE")?;
        let context = || {
            let path = redact::secret_path(Path::new(path));
            format!("failed to read {name} from {path}")
        };
        add(name, read_value(path).with_context(context)?)?;
    }

    Ok(changes)
}

/// Reads a file or standard input, without the white space at its end.
fn read_value(path: &str) -> Result<String> {
    let text = text_file::into_string(match path {
        "-" => text_file::read_from(io::stdin())?,
        path => text_file::read(path)?,
    })?;
    if text.len() > VALUE_BYTES_MAX {
        bail!("the value is longer than {} KiB", VALUE_BYTES_MAX / 1024);
    }
    Ok(text.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_words(line: &str) -> Result<SettingChanges> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        parse(&words, &[])
    }

    #[test]
    fn accepts_both_forms() {
        let expected = SettingChanges::default().set("a", "1=2").set("b", "3=4");
        assert_eq!(
            parse_words("a=1=2 b 3=4").expect("valid arguments"),
            expected
        );
    }

    #[test]
    fn rejects_invalid_arguments_without_quoting_values() {
        for (line, expected) in [
            ("a=1 canary", "missing value"),
            ("a=1 a=canary", "twice"),
            ("notification-secrets=canary", "--from-file"),
            ("notification-secrets canary", "--from-file"),
        ] {
            let error = parse_words(line).expect_err(line).to_string();
            assert!(
                error.contains(expected) && !error.contains("canary"),
                "{error}"
            );
        }
    }
}
