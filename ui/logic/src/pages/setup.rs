//! Parses the one-time link that opens the Setup page.

/// Extracts the code from a link's fragment. Also accepts a bare code.
pub fn parse_code(link: &str) -> String {
    let link = link.trim();
    link.rsplit_once('#')
        .map_or(link, |(_, code)| code)
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::parse_code;

    #[test]
    fn parses_code_from_link_or_bare_code() {
        let code = "00ff";
        for link in ["https://a.example:2382/setup#00ff", "#00ff", " 00ff\n"] {
            assert_eq!(parse_code(link), code);
        }
    }
}
