//! Generates the packaged configuration file and the manual's tables of settings from [`kvorum_settings`], and checks
//! that the committed files are up to date.

use std::fs;

use kvorum_settings::{Scope, SettingDefinition, cluster_settings, listed_host_settings};
use kvorum_tests::golden::assert_up_to_date;
use kvorum_tests::process::repo_path;

const LINE_WIDTH: usize = 120;

const CONFIG_HEADER: &str = "\
# kvorum configuration. Every setting is shown with its default, or with an example if it has no fixed default.
# Each is also available as a flag (--name) and an environment variable (KVORUM_NAME); conflicting values are an error.
#
# To move data-dir, also run `systemctl edit kvorum`, and add RequiresMountsFor=DIR under [Unit] and ReadWritePaths=DIR
# under [Service].
#
# A list is either an array or one string with commas. The sections [applications.NAME] and [users.NAME] go at the end of
# the file; see the manual's page on a cluster from one file.
";

#[test]
fn packaged_config_is_up_to_date() {
    assert_up_to_date("packaging/kvorum.toml", &render_config());
}

#[test]
fn manual_is_up_to_date() {
    let file = "assets/manual/settings.md";
    let committed = fs::read_to_string(repo_path(file)).expect("read the committed file");
    assert_up_to_date(file, &render_manual(&committed));
}

/// Returns the headings of the host settings, each with its rows.
fn sections() -> Vec<(&'static str, Vec<&'static SettingDefinition>)> {
    let all: Vec<_> = listed_host_settings().collect();
    all.chunk_by(|a, b| a.topic == b.topic)
        .map(|options| (options[0].topic.title(), options.to_vec()))
        .collect()
}

fn render_config() -> String {
    let mut text = CONFIG_HEADER.to_owned();
    for (section, options) in sections() {
        text += &format!("\n# --- {section} ---\n");
        for option in options {
            let description = match option.default_description {
                Some(default) => format!("{}. Default: {default}.", option.help),
                None => format!("{}.", option.help),
            };
            text += &format!(
                "\n{}#{} = {}\n",
                comment(&description),
                option.name,
                toml_value(option)
            );
        }
    }

    text
}

fn toml_value(option: &SettingDefinition) -> String {
    let value = option
        .default
        .or(option.example)
        .unwrap_or_else(|| panic!("{} needs a default or an example", option.name));
    if option.is_bool() || value.parse::<u64>().is_ok() {
        value.to_owned()
    } else {
        format!("{value:?}")
    }
}

/// Wraps text into TOML comment lines.
fn comment(text: &str) -> String {
    let mut lines = String::new();
    let mut line = "#".to_owned();
    for word in text.split(' ') {
        if line.len() + 1 + word.len() > LINE_WIDTH {
            lines += &format!("{line}\n");
            line = "#".to_owned();
        }
        line += &format!(" {word}");
    }

    format!("{lines}{line}\n")
}

/// Replaces the first table under each section's heading. The rest of the page is written by hand.
fn render_manual(committed: &str) -> String {
    let cluster_only = cluster_settings().filter(|option| option.scope == Scope::Cluster);
    let mut tables = sections();
    tables.push(("Cluster settings", cluster_only.collect()));

    let mut page = committed.to_owned();
    for (section, options) in tables {
        let heading = page
            .find(&format!("\n## {section}\n"))
            .unwrap_or_else(|| panic!("add the heading `## {section}` and a table to the manual"));
        let start = heading
            + page[heading..]
                .find("\n|")
                .expect("table under the heading")
            + 1;
        let rows = page[start..]
            .split_inclusive('\n')
            .take_while(|line| line.starts_with('|'));
        let end = start + rows.map(str::len).sum::<usize>();

        let rows: String = options.into_iter().map(table_row).collect();
        page.replace_range(
            start..end,
            &format!("| Setting | Default | Description |\n|---|---|---|\n{rows}"),
        );
    }

    page
}

fn table_row(option: &SettingDefinition) -> String {
    let default = match (option.default, option.default_description) {
        (Some(value), _) => format!("`{value}` "),
        (None, Some(description)) => format!("{description} "),
        (None, None) => String::new(),
    };
    let see = option
        .see
        .map(|link| format!(". See {link}"))
        .unwrap_or_default();
    let scope = match option.scope {
        Scope::Both => ". Also a [cluster setting](#cluster-settings)",
        Scope::Host | Scope::Cluster => "",
    };
    format!(
        "| `{}` | {default}| {}{scope}{see} |\n",
        option.name, option.help
    )
}
