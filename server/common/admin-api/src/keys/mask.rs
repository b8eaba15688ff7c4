//! The rule that decides which values the console masks.

/// Default prefix of the keys that kube-apiserver owns.
pub const KUBERNETES_PREFIX: &[u8] = b"/registry/";

/// Set of keys whose values are masked: Kubernetes Secrets, and the keys under some prefixes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyMask {
    prefixes: Vec<String>,
}

impl KeyMask {
    /// Creates a mask for Kubernetes Secrets and the keys under `prefixes`.
    #[must_use]
    pub const fn new(prefixes: Vec<String>) -> Self {
        Self { prefixes }
    }

    /// Returns `true` if the value of `key` is masked.
    #[must_use]
    pub fn is_masked(&self, key: &[u8]) -> bool {
        let mut prefixes = self.prefixes.iter();
        is_kubernetes_secret(key) || prefixes.any(|prefix| key.starts_with(prefix.as_bytes()))
    }
}

/// Recognizes `/PREFIX/secrets/NAMESPACE/NAME` for any `--etcd-prefix` of kube-apiserver.
fn is_kubernetes_secret(key: &[u8]) -> bool {
    let resource = key.rsplit(|byte| *byte == b'/').nth(2);
    key.starts_with(b"/registry/secrets/")
        || (key.starts_with(b"/") && resource == Some(b"secrets"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masks_secrets_and_prefixes() {
        let mask = KeyMask::new(vec!["vault/".into()]);
        for (key, is_masked) in [
            ("/registry/secrets/default/token", true),
            ("/registry/secrets/x", true),
            ("/kubernetes.io/secrets/default/token", true),
            ("/tenants/a/secrets/default/token", true),
            ("vault/x", true),
            ("/registry/configmaps/secrets/x", false),
            ("/registry/configmaps/default/secrets", false),
            ("vault", false),
        ] {
            assert_eq!(mask.is_masked(key.as_bytes()), is_masked, "{key}");
        }
    }
}
