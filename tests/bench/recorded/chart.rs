//! Bar charts as SVG.

use std::fmt::Write as _;

use super::{Value, number};

/// Narrow enough to stay legible on a phone.
const WIDTH: u32 = 480;
const MARGIN: u32 = 16;
const BAR_START: u32 = 92;
const BAR_LENGTH_MAX: f64 = 310.0;
const LINE_HEIGHT: u32 = 18;

/// The dark theme overrides the attributes. A viewer that blocks styles shows the light theme, which has its own
/// background and is legible on any page.
const DARK_STYLE: &str = "@media (prefers-color-scheme: dark) { svg { fill: #e3e8e6 } .background { fill: #161b1a } \
     .kvorum { fill: #52cfb6 } }";

/// Returns a chart with one group of bars per value. Each group has its own scale, which starts at zero.
pub(super) fn bars(title: &str, groups: &[(&str, &Value)]) -> String {
    let mut body = String::new();
    let mut y = MARGIN + 12;
    let _ = writeln!(
        body,
        r#"<text x="{MARGIN}" y="{y}" font-size="15" font-weight="bold">{title}</text>"#
    );

    for (label, value) in groups {
        y += LINE_HEIGHT + 12;
        let _ = writeln!(
            body,
            r#"<text x="{MARGIN}" y="{y}" font-weight="bold">{label}</text>"#
        );

        let mark = if value.is_lost() { "†" } else { "" };
        let bars = [
            ("etcd", value.etcd, r##"fill="#7d8790""##, ""),
            ("tuned etcd", value.tuned_etcd, r##"fill="#7d8790""##, ""),
            (
                "kvorum",
                Some(value.kvorum),
                r##"class="kvorum" fill="#0b6e62""##,
                mark,
            ),
        ];
        let amounts = bars.iter().filter_map(|bar| bar.1);
        let longest = amounts.fold(f64::MIN_POSITIVE, f64::max);

        for (server, amount, paint, mark) in bars {
            let Some(amount) = amount else { continue };
            y += LINE_HEIGHT;
            let length = amount / longest * BAR_LENGTH_MAX;
            let _ = writeln!(
                body,
                r#"<text x="{MARGIN}" y="{y}">{server}</text><rect x="{BAR_START}" y="{}" width="{length:.0}" height="13" rx="2" {paint}/><text x="{:.0}" y="{y}">{}{mark}</text>"#,
                y - 11,
                f64::from(BAR_START + 6) + length,
                number(amount),
            );
        }
    }

    let height = y + MARGIN;
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" font-family="Helvetica, Arial, sans-serif" font-size="13" fill="#1c2422">
<title>{title}</title>
<style>{DARK_STYLE}</style>
<rect class="background" width="{WIDTH}" height="{height}" fill="#ffffff"/>
{body}</svg>
"##
    )
}
