//! Generates the packaged configuration file and the manual's tables of settings from [`kvorum_settings`], and checks
//! that the committed files are up to date.

use std::fs;
use std::path::Path;

use kvorum_settings::{Scope, SettingDefinition, cluster_settings, host_settings};

/// If this variable is set, the tests rewrite the files instead of comparing them.
const UPDATE_VARIABLE: &str = "KVORUM_TEST_UPDATE";
const LINE_WIDTH: usize = 120;

const CONFIG_HEADER: &str = "\
# kvorum configuration. Every setting is shown with its default, or with an example if it has no fixed default.
# Each is also available as a flag (--name) and an environment variable (KVORUM_NAME); conflicting values are an error.
#
# To move data-dir, also allow the service to write there: run `systemctl edit kvorum` and add ReadWritePaths=DIR under
# [Service].
";

#[test]
fn packaged_config_is_up_to_date() {
    check_generated("packaging/kvorum.toml", |_| render_config());
}

#[test]
fn manual_is_up_to_date() {
    check_generated("assets/manual/settings.md", render_manual);
}

fn check_generated(file: &str, render: impl FnOnce(&str) -> String) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(file);
    let committed = fs::read_to_string(&path).expect("read the committed file");
    let generated = render(&committed);

    if std::env::var_os(UPDATE_VARIABLE).is_some() {
        fs::write(&path, generated).expect("write the generated file");
    } else {
        assert!(
            committed == generated,
            "{file} does not match the table of settings; regenerate it with `{UPDATE_VARIABLE}=1 cargo test \
             -p kvorum --bin kvorum generated`"
        );
    }
}

/// Returns the headings of the host settings, each with its rows.
fn sections() -> Vec<(&'static str, Vec<&'static SettingDefinition>)> {
    let all: Vec<_> = host_settings().collect();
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
    let value = option.default.or(option.example);
    let value = value.unwrap_or_else(|| panic!("{} needs a default or an example", option.name));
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
        let heading = page.find(&format!("\n## {section}\n"));
        let heading = heading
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
