//! The applications of a supermarket: what each may access, watches and does.

use std::time::Duration;

use super::sample_data::{self, Entry, ORDERS, PRODUCTS, SCANNERS, pick};

/// One of the simulated applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    /// Takes orders.
    Shop,
    /// Looks up prices. Each till is an instance.
    Till,
    /// Updates the stock levels.
    Inventory,
    /// Routes requests to the registered instances.
    Gateway,
    /// Reports the status of the handheld scanners.
    Scanner,
    /// Writes the configuration, and gradually enables a feature.
    Rollout,
    /// Makes one bad deployment.
    Deploy,
    /// Is switched off before that deployment, and so does not receive it.
    Kiosk,
}

/// Request of a service.
pub(super) enum Action {
    Get(String),
    Put(Entry),
    Delete(String),
}

impl Service {
    /// The services that run for as long as the demo does.
    pub(super) const RUNNING: [Self; 7] = [
        Self::Shop,
        Self::Till,
        Self::Inventory,
        Self::Gateway,
        Self::Scanner,
        Self::Rollout,
        Self::Deploy,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Shop => "shop",
            Self::Till => "till",
            Self::Inventory => "inventory",
            Self::Gateway => "gateway",
            Self::Scanner => "scanner",
            Self::Rollout => "rollout",
            Self::Deploy => "deploy",
            Self::Kiosk => "kiosk",
        }
    }

    /// Returns the prefixes that it may read and write.
    pub(super) const fn prefixes(self) -> &'static [&'static str] {
        match self {
            Self::Shop => &["/config/", "/flags/", "/locks/", "/services/", "/shop/"],
            Self::Till => &["/config/", "/flags/", "/services/", "/shop/prices/"],
            Self::Inventory => &["/config/", "/inventory/", "/services/", "/shop/orders/"],
            Self::Gateway => &["/config/", "/routes/", "/services/"],
            Self::Scanner => &["/config/", "/devices/", "/inventory/"],
            Self::Rollout => &["/config/", "/flags/", "/routes/"],
            Self::Deploy | Self::Kiosk => &["/config/"],
        }
    }

    /// Returns the number of instances that register under `/services/` with a lease.
    pub(super) const fn instances(self) -> u64 {
        match self {
            Self::Till => 4,
            Self::Shop => 2,
            Self::Inventory | Self::Gateway => 1,
            Self::Scanner | Self::Rollout | Self::Deploy | Self::Kiosk => 0,
        }
    }

    /// Returns what it watches, once for each watch. A name that ends with a slash is a prefix.
    pub(super) fn watched(self) -> Vec<String> {
        let names: &[&str] = match self {
            Self::Shop => &["/config/", "/flags/"],
            Self::Till => &["/config/checkout", "/flags/", "/shop/prices/"],
            Self::Inventory => &["/config/", "/shop/orders/"],
            Self::Gateway => &["/routes/", "/services/"],
            Self::Scanner => &["/inventory/"],
            Self::Kiosk => &["/config/"],
            Self::Rollout | Self::Deploy => &[],
        };
        let for_each_instance = (0..self.instances().max(1)).flat_map(|_| names);
        let mut watched: Vec<_> = for_each_instance.map(|name| (*name).to_owned()).collect();

        if self == Self::Scanner {
            watched.extend((0..SCANNERS).map(|number| sample_data::scanner(number, 0).0));
        }
        watched
    }

    /// Returns the transactions that it writes first, and that only the backups keep.
    pub(super) fn compacted_data(self) -> Vec<Vec<Entry>> {
        let versions = sample_data::earlier_opening_hours().filter(|_| self == Self::Rollout);
        versions.map(|one| vec![one]).collect()
    }

    /// Returns the keys that it writes before the simulation starts, in transactions.
    pub(super) fn initial_data(self) -> Vec<Vec<Entry>> {
        let entries: Vec<_> = match self {
            Self::Rollout => return sample_data::configuration().map(|one| vec![one]).collect(),
            Self::Shop => (0..PRODUCTS)
                .map(sample_data::price)
                .chain((0..ORDERS).map(sample_data::order))
                .collect(),
            Self::Inventory => (0..PRODUCTS).map(|n| sample_data::stock(n, 0)).collect(),
            Self::Scanner => (0..SCANNERS).map(|n| sample_data::scanner(n, 0)).collect(),
            Self::Till | Self::Gateway | Self::Deploy | Self::Kiosk => Vec::new(),
        };

        // A transaction may have 128 operations by default.
        entries.chunks(120).map(<[_]>::to_vec).collect()
    }

    /// Returns the requests of one step of the simulation. Steps count from 1.
    pub(super) fn actions(self, step: u64) -> Vec<Action> {
        let product = pick(step, PRODUCTS);
        match self {
            Self::Shop => vec![
                Action::Get("/config/checkout".to_owned()),
                Action::Put(sample_data::order(ORDERS + step - 1)),
                // Two of three orders replace an old one, so that the store grows slowly.
                Action::Delete(sample_data::order(step * 2 / 3).0),
            ],
            Self::Till => vec![Action::Get(sample_data::price(product).0)],
            Self::Inventory => vec![Action::Put(sample_data::stock(product, step))],
            Self::Gateway => vec![Action::Get("/routes/api.example.com".to_owned())],
            Self::Scanner => vec![Action::Put(sample_data::scanner(step % SCANNERS, step))],
            Self::Kiosk => Vec::new(),
            Self::Deploy if step > 1 => Vec::new(),
            Self::Deploy => {
                let action = |(key, value): (&str, Option<&str>)| match value {
                    Some(value) => Action::Put((key.to_owned(), value.to_owned())),
                    None => Action::Delete(key.to_owned()),
                };
                let mut actions = Vec::from(sample_data::BAD_DEPLOYMENT.map(action));
                actions.push(Action::Put(sample_data::routes("30ms")));
                actions
            }
            Self::Rollout => {
                let percent = 10 + step % 10 * 10;
                let flag = format!(r#"{{"enabled":true,"rollout_percent":{percent}}}"#);
                vec![Action::Put(("/flags/self-checkout".to_owned(), flag))]
            }
        }
    }

    /// Returns the pause before the next step. Customers come in waves, so it varies with the time since the start.
    pub(super) fn pause(self, elapsed: Duration) -> Duration {
        let average_ms = match self {
            Self::Rollout | Self::Kiosk => return Duration::from_secs(45),
            // The other services register first, so that the deployment is the latest change of note.
            Self::Deploy => return Duration::from_secs(2),
            Self::Till => 40,
            Self::Gateway => 120,
            Self::Shop => 250,
            Self::Inventory => 300,
            Self::Scanner => 700,
        };

        let seconds = elapsed.as_secs_f64();
        let load = 1.0 + 0.45 * (seconds / 23.0).sin() + 0.2 * (seconds / 5.0).sin();
        Duration::from_millis(average_ms).div_f64(load)
    }
}
