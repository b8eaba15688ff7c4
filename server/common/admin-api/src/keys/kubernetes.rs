//! The names of the keys in which kube-apiserver stores its objects.

use super::mask::KUBERNETES_PREFIX;

/// What the key of an object says about it, even if its value is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectKey<'a> {
    /// Folder of its resource, such as `pods`, `services/specs` or `example.com/widgets`.
    pub resource: &'a str,
    /// Its namespace; `None` for a cluster-wide object.
    pub namespace: Option<&'a str>,
    /// Its name.
    pub name: &'a str,
}

impl<'a> ObjectKey<'a> {
    /// Folder of the namespaces.
    pub const NAMESPACES: &'static str = "namespaces";
    /// Folder of the services.
    pub const SERVICES: &'static str = "services/specs";
    /// Folder of the services' addresses, which are cluster-wide.
    pub const ADDRESSES: &'static str = "ipaddresses";

    /// Parses a key of the API server whose `--etcd-prefix` is `prefix`, with a final slash.
    #[must_use]
    pub fn parse(prefix: &[u8], key: &'a [u8]) -> Option<Self> {
        let path = str::from_utf8(key.strip_prefix(prefix)?).ok()?;
        let (first, rest) = path.split_once('/')?;

        // The group of a custom resource always has a dot, and the name of a resource never has.
        let (resource, rest) = if first.contains('.') || first == "services" {
            let (second, rest) = rest.split_once('/')?;
            (&path[..first.len() + 1 + second.len()], rest)
        } else {
            (first, rest)
        };
        let (namespace, name) = match rest.split_once('/') {
            Some((namespace, name)) => (Some(namespace), name),
            None => (None, rest),
        };

        (!name.is_empty() && !name.contains('/')).then_some(Self {
            resource,
            namespace,
            name,
        })
    }

    /// Returns the name of the namespace that a key with the default prefix stores.
    #[must_use]
    pub fn namespace_at(key: &'a [u8]) -> Option<&'a str> {
        let object = Self::parse(KUBERNETES_PREFIX, key)?;
        (object.resource == Self::NAMESPACES && object.namespace.is_none()).then_some(object.name)
    }

    /// Returns the name with the namespace, such as `shop/web`.
    #[must_use]
    pub fn qualified_name(&self) -> String {
        match self.namespace {
            Some(namespace) => format!("{namespace}/{}", self.name),
            None => self.name.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_wide_object_is_in_no_namespace_of_its_name() {
        for (path, resource, namespace) in [
            ("pods/shop/web", "pods", Some("shop")),
            ("services/specs/shop/web", "services/specs", Some("shop")),
            ("a.io/widgets/shop/web", "a.io/widgets", Some("shop")),
            ("a.io/shop/web", "a.io/shop", None),
            ("a.io/tenants/shop", "a.io/tenants", None),
            ("clusterroles/shop", "clusterroles", None),
        ] {
            let key = format!("/registry/{path}");
            let object = ObjectKey::parse(KUBERNETES_PREFIX, key.as_bytes()).expect(path);
            assert_eq!((object.resource, object.namespace), (resource, namespace));
        }

        for key in ["/registry/health", "/registry/pods/a/b/c", "/other/pods/a"] {
            assert_eq!(ObjectKey::parse(KUBERNETES_PREFIX, key.as_bytes()), None);
        }
    }
}
