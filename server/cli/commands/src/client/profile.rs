//! Connection details of a workstation, from the environment and from `client.toml`.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use kvorum_daemon::config::CLIENT_VARIABLES;
use kvorum_pki::text_file;

/// Variable with the path of the file.
const FILE_VARIABLE: &str = "KVORUM_CLIENT_CONFIG";

/// Defaults of the connection flags with the same names.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Profile {
    /// Comma-separated URLs.
    pub(super) endpoints: Option<String>,
    pub(super) cacert: Option<PathBuf>,
    pub(super) cert: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
}

impl Profile {
    /// Reads the file, if there is one, and overrides it with the variables.
    ///
    /// # Errors
    /// Returns an error if the file is invalid, or was named explicitly and is missing.
    pub(super) fn read(variable: impl Fn(&str) -> Option<OsString>) -> Result<Self> {
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        let explicit = variable(FILE_VARIABLE).map(PathBuf::from);
        let config_home = variable("XDG_CONFIG_HOME")
            .map(PathBuf::from)
            .or_else(|| Some(Path::new(&variable("HOME")?).join(".config")));
        let default = config_home.map(|dir| dir.join("kvorum/client.toml"));

        let mut profile = Self::default();
        if let Some(path) = explicit.as_ref().or(default.as_ref()) {
            let read = match text_file::read_to_string(path) {
                // `sudo -u` may keep a home directory that this user cannot enter.
                Err(_) if explicit.is_none() && !path.exists() => Ok(()),
                text => profile.merge_file(text, path.parent().unwrap_or(path)),
            };
            read.with_context(|| format!("failed to read {}", path.display()))?;
        }

        for name in CLIENT_VARIABLES
            .iter()
            .filter(|name| **name != FILE_VARIABLE)
        {
            if let Some(value) = variable(name) {
                let value = value
                    .to_str()
                    .with_context(|| format!("{name} is not valid UTF-8"))?;
                let key = name.trim_start_matches("KVORUM_").to_ascii_lowercase();
                profile.set(&key, value, Path::new(""))?;
            }
        }

        Ok(profile)
    }

    fn merge_file(&mut self, text: io::Result<String>, dir: &Path) -> Result<()> {
        let text = text?;
        // The parser's own message would quote the line, which may have a password.
        let table = toml::de::DeTable::parse(&text)
            .map_err(|error| anyhow::anyhow!("invalid TOML: {}", error.message()))?;

        for (key, value) in table.get_ref() {
            let (key, value) = (key.get_ref(), value.get_ref());
            let list = value.as_array().filter(|_| key == "endpoints");
            let items: Option<Vec<&str>> = match list {
                Some(list) => list.iter().map(|item| item.get_ref().as_str()).collect(),
                None => value.as_str().map(|text| vec![text]),
            };
            let strings = items.with_context(|| format!("{key}: expected a string"))?;
            self.set(key, &strings.join(","), dir)?;
        }

        Ok(())
    }

    /// Sets one value. A relative path is relative to `dir`.
    fn set(&mut self, key: &str, value: &str, dir: &Path) -> Result<()> {
        match key {
            "endpoints" => self.endpoints = Some(value.to_owned()),
            "cacert" => self.cacert = Some(dir.join(value)),
            "cert" => self.cert = Some(dir.join(value)),
            "key" => self.key = Some(dir.join(value)),
            "user" => self.user = Some(value.to_owned()),
            "password" => self.password = Some(value.to_owned()),
            _ => bail!("unknown key {key:?}: use endpoints, cacert, cert, key, user or password"),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use kvorum_tests::process::TestDir;

    use super::*;

    fn read(variables: &[(&str, &str)]) -> Result<Profile> {
        Profile::read(|name| {
            variables
                .iter()
                .find(|pair| pair.0 == name)
                .map(|pair| pair.1.into())
        })
    }

    #[test]
    fn variables_override_file() {
        let home = TestDir::new("client-profile");
        let home = home.path().to_str().expect("UTF-8");
        assert_eq!(
            read(&[("HOME", home)]).expect("no file"),
            Profile::default()
        );

        let dir = Path::new(home).join(".config/kvorum");
        fs::create_dir_all(&dir).expect("created");
        let file = "endpoints = ['https://a:2379', 'https://b:2379']\ncert = 'me.crt'\nkey = '/keys/me.key'\nuser = 'ada'";
        fs::write(dir.join("client.toml"), file).expect("written");

        let expected = Profile {
            endpoints: Some("https://a:2379,https://b:2379".into()),
            cacert: Some("ca.crt".into()),
            cert: Some(dir.join("me.crt")),
            key: Some("/keys/me.key".into()),
            user: Some("bob".into()),
            password: None,
        };
        let variables = [
            ("HOME", home),
            ("KVORUM_USER", "bob"),
            ("KVORUM_CACERT", "ca.crt"),
            ("KVORUM_KEY", ""),
        ];
        assert_eq!(read(&variables).expect("valid"), expected);
    }

    #[test]
    fn rejects_invalid_file_without_quoting_it() {
        let dir = TestDir::new("client-profile-invalid");
        let path = dir.path().join("client.toml");
        let error = || {
            let result = read(&[(FILE_VARIABLE, path.to_str().expect("UTF-8"))]);
            format!("{:#}", result.expect_err("invalid"))
        };
        assert!(error().contains("No such file"), "{}", error());

        for (text, part) in [
            ("password = hush", "invalid TOML"),
            ("endpoint = 'hush'", "unknown key \"endpoint\""),
            ("cert = ['hush']", "cert: expected a string"),
        ] {
            fs::write(&path, text).expect("written");
            assert!(
                error().contains(part) && !error().contains("hush"),
                "{}",
                error()
            );
        }
    }
}
