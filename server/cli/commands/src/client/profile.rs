//! Connection details of a workstation, from the environment and from `client.toml`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use kvorum_daemon::config::{CLIENT_VARIABLES, toml_file};
use kvorum_pki::{redact, text_file};
use toml::de::{DeTable, DeValue};

/// Variable with the path of the file.
const FILE_VARIABLE: &str = "KVORUM_CLIENT_CONFIG";
/// Table of the file that has one table for each site.
const SITES: &str = "sites";

/// Defaults of the connection flags with the same names.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Profile {
    /// Comma-separated URLs.
    pub(super) endpoints: Option<String>,
    pub(super) cacert: Option<PathBuf>,
    pub(super) cert: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
    pub(super) user: Option<String>,
    pub(super) password: Option<Password>,
    /// True if the user is in the table of the selected site, and so may have another password elsewhere.
    pub(super) is_site_user: bool,
    /// Names of all sites in the file.
    pub(super) sites: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Password {
    Text(String),
    File(PathBuf),
}

impl Profile {
    /// Reads the file, if there is one, and overrides it with the variables. A flag has selected `site`, so the table of
    /// that site overrides both.
    ///
    /// # Errors
    /// Returns an error if the file is invalid, lacks the site, or was named explicitly and is missing.
    pub(super) fn read(
        variable: impl Fn(&str) -> Option<OsString>,
        site: Option<&str>,
    ) -> Result<Self> {
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        let explicit = variable(FILE_VARIABLE).map(PathBuf::from);
        let config_home = variable("XDG_CONFIG_HOME")
            .map(PathBuf::from)
            .or_else(|| Some(Path::new(&variable("HOME")?).join(".config")));
        let default = config_home.map(|dir| dir.join("kvorum/client.toml"));

        // `sudo -u` may keep a home directory that this user cannot enter.
        let path = explicit.or(default.filter(|path| path.exists()));
        let (mut profile, selected) = match &path {
            Some(path) => Self::read_file(path, site)
                .with_context(|| format!("failed to read {}", path.display()))?,
            None => (Self::default(), None),
        };

        // A login that stands beside endpoints belongs to that cluster, and its password must not go to the sites.
        if site.is_some() && profile.endpoints.is_some() {
            (profile.user, profile.password) = (None, None);
        }
        let is_other_cluster = site.is_some() && variable("KVORUM_ENDPOINTS").is_some();

        for name in CLIENT_VARIABLES
            .iter()
            .filter(|name| **name != FILE_VARIABLE && !is_other_cluster)
        {
            if let Some(value) = variable(name) {
                let value = value
                    .to_str()
                    .with_context(|| format!("{name} is not valid UTF-8"))?;
                let key = name.trim_start_matches("KVORUM_").to_ascii_lowercase();
                profile.set(&key, value, Path::new(""))?;
            }
        }

        match (site, selected) {
            (_, Some(selected)) => Ok(selected.or(profile)),
            (None, None) => Ok(profile),
            (Some(name), None) if profile.sites.is_empty() => bail!(
                "unknown site {name:?}: no sites are listed\nAdd [sites.NAME] to ~/.config/kvorum/client.toml, or to the \
                 file in {FILE_VARIABLE}."
            ),
            (Some(name), None) => bail!(
                "unknown site {name:?}\nUse one of: {}",
                profile.sites.join(", ")
            ),
        }
    }

    /// Returns the values above the first table, and those of `site`.
    fn read_file(path: &Path, site: Option<&str>) -> Result<(Self, Option<Self>)> {
        let text = text_file::read_to_string(path)?;
        if let Some((line, cause)) = toml_file::syntax_errors(&text).first() {
            bail!("invalid TOML in line {line}: {cause}");
        }
        let mut table = DeTable::parse_recoverable(&text).0.into_inner();
        let sites = table.remove(SITES);

        let dir = path.parent().unwrap_or(path);
        let mut shared = Self::from_table(&table, dir)?;
        let Some(sites) = sites else {
            return Ok((shared, None));
        };

        let expected = "sites: expected one table for each, as in [sites.NAME]";
        let mut selected = None;
        for (name, table) in sites.get_ref().as_table().context(expected)? {
            let name = name.get_ref();
            let table = table.get_ref().as_table().context(expected)?;
            let values = Self::from_table(table, dir).with_context(|| format!("site {name}"))?;
            ensure!(
                values
                    .endpoints
                    .as_ref()
                    .is_some_and(|urls| urls.contains(char::is_alphanumeric)),
                "site {name}: endpoints is missing"
            );

            shared.sites.push(name.to_string());
            if site == Some(name) {
                selected = Some(values);
            }
        }
        Ok((shared, selected))
    }

    fn from_table(table: &DeTable<'_>, dir: &Path) -> Result<Self> {
        let mut profile = Self::default();
        for (key, value) in table {
            let key = key.get_ref();
            let items: Option<Vec<&str>> = match value.get_ref() {
                DeValue::Array(list) if key == "endpoints" => {
                    list.iter().map(|item| item.get_ref().as_str()).collect()
                }
                DeValue::Table(_) => bail!(
                    "unknown table {key:?}: use [sites.NAME], with quotes around a name that has a dot"
                ),
                other => other.as_str().map(|text| vec![text]),
            };
            let value = items
                .with_context(|| format!("{key}: expected a string"))?
                .join(",");

            // No URL has one, and the error of a connection would not show it.
            if let Some(character) =
                toml_file::find_invisible(&value).filter(|_| key == "endpoints")
            {
                bail!("{key}: {character}");
            }

            // An empty value is unset, as in a variable.
            if !value.is_empty() {
                profile.set(key, &value, dir)?;
            }
        }
        Ok(profile)
    }

    /// Sets one value. A relative path is relative to `dir`.
    fn set(&mut self, key: &str, value: &str, dir: &Path) -> Result<()> {
        match key {
            "endpoints" => self.endpoints = Some(value.to_owned()),
            "cacert" => self.cacert = Some(dir.join(value)),
            "cert" => self.cert = Some(dir.join(value)),
            "key" => self.key = Some(dir.join(value)),
            "user" => self.user = Some(value.to_owned()),
            "password" => self.password = Some(Password::Text(value.to_owned())),
            "password-file" => self.password = Some(Password::File(dir.join(value))),
            _ => bail!(
                "unknown key {key:?}: use endpoints, cacert, cert, key, user, password or password-file"
            ),
        }
        Ok(())
    }

    /// Takes the values that a site lacks from `shared`. The password of one user does not go with another.
    fn or(self, shared: Self) -> Self {
        let is_same_user = self.user.is_none() || shared.user.is_none() || self.user == shared.user;
        Self {
            is_site_user: self.user.is_some(),
            endpoints: self.endpoints,
            cacert: self.cacert.or(shared.cacert),
            cert: self.cert.or(shared.cert),
            key: self.key.or(shared.key),
            user: self.user.or(shared.user),
            password: self.password.or(shared.password.filter(|_| is_same_user)),
            sites: shared.sites,
        }
    }

    /// Returns the password, unless `login` has the form `NAME:PASSWORD`.
    pub(super) fn password_of(&self, login: &str) -> Result<Option<String>> {
        match self.password.as_ref().filter(|_| !login.contains(':')) {
            None => Ok(None),
            Some(Password::Text(text)) => Ok(Some(text.clone())),
            Some(Password::File(path)) => {
                let text = text_file::read_to_string(path).with_context(|| {
                    format!(
                        "failed to read the password in {}",
                        redact::secret_path(path)
                    )
                })?;
                Ok(Some(text.trim_end_matches(['\r', '\n']).to_owned()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use kvorum_tests::process::TestDir;

    use super::*;

    fn read(variables: &[(&str, &str)]) -> Result<Profile> {
        read_site(variables, None)
    }

    fn read_site(variables: &[(&str, &str)], site: Option<&str>) -> Result<Profile> {
        let variable = |name: &str| {
            let pair = variables.iter().find(|pair| pair.0 == name);
            pair.map(|pair| pair.1.into())
        };
        Profile::read(variable, site)
    }

    #[test]
    fn site_overrides_variables_and_shares_the_rest() {
        let dir = TestDir::new("client-profile-sites");
        let path = dir.path().join("client.toml");
        let file = "cert = 'me.crt'\nuser = 'ada'\npassword = 'hush'\n\
                    [sites.a]\nendpoints = 'a:1'\ncacert = 'a.crt'\n[sites.b]\nendpoints = ['b:1']\nuser = 'bob'";
        fs::write(&path, file).expect("written");
        let variables = [
            (FILE_VARIABLE, path.to_str().expect("UTF-8")),
            ("KVORUM_CACERT", "other.crt"),
            ("KVORUM_KEY", "me.key"),
        ];

        let expected = Profile {
            endpoints: Some("a:1".into()),
            cacert: Some(dir.path().join("a.crt")),
            cert: Some(dir.path().join("me.crt")),
            key: Some("me.key".into()),
            user: Some("ada".into()),
            password: Some(Password::Text("hush".into())),
            is_site_user: false,
            sites: vec!["a".into(), "b".into()],
        };
        assert_eq!(read_site(&variables, Some("a")).expect("valid"), expected);
        assert_eq!(
            read_site(&variables, Some("b")).expect("valid").password,
            None
        );

        let staging = [
            variables[0],
            ("KVORUM_ENDPOINTS", "staging:1"),
            ("KVORUM_USER", "root"),
            ("KVORUM_PASSWORD", "other"),
        ];
        let site = read_site(&staging, Some("a")).expect("valid");
        assert_eq!(
            (site.user, site.password),
            (expected.user, expected.password)
        );

        fs::write(&path, format!("endpoints = 'staging:1'\n{file}")).expect("written");
        let site = read_site(&variables, Some("a")).expect("valid");
        assert_eq!(
            (site.user, site.password, site.cert),
            (None, None, expected.cert)
        );

        let error = read_site(&variables, Some("c")).expect_err("unknown");
        assert!(error.to_string().contains("one of: a, b"), "{error}");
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
            ..Profile::default()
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
            (
                "\npassword\u{a0}= 'hush'",
                "line 2: invisible character U+00A0",
            ),
            (
                "[sites.a]\npassword = 'hush'",
                "site a: endpoints is missing",
            ),
            ("[site.a]\nendpoints = 'hush'", "use [sites.NAME]"),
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
