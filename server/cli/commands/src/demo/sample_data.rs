//! The keys with which the demo's store starts. They are the same in every run.

use std::fmt::Write as _;

/// Key and value.
pub(super) type Entry = (String, String);

/// Number of products, each with a price and a stock level.
pub(super) const PRODUCTS: u64 = 1200;
/// Number of orders that are kept. Each new one replaces the oldest.
pub(super) const ORDERS: u64 = 1800;
/// Number of handheld scanners, each of which watches its own key.
pub(super) const SCANNERS: u64 = 24;

const DEPARTMENTS: [&str; 6] = [
    "bakery",
    "dairy",
    "drinks",
    "frozen",
    "household",
    "produce",
];

/// The key whose first changes only the backups have.
pub(super) const OPENING_HOURS: &str = "/config/opening-hours";
const EARLIER_OPENING_HOURS: [&str; 3] = [
    "monday-friday: 09:00-18:00\nsaturday: 09:00-13:00\nsunday: closed\n",
    "monday-friday: 08:00-18:00\nsaturday: 09:00-13:00\nsunday: closed\n",
    "monday-friday: 08:00-20:00\nsaturday: 09:00-13:00\nsunday: closed\n",
];

/// Configuration in the order in which it was written. A repeated key has a history.
#[rustfmt::skip]
const CONFIGURATION: [(&str, &str); 16] = [
    ("/config/checkout", r#"{"currency":"EUR","payment":{"timeout_s":30,"retries":1},"receipt":"paper"}"#),
    ("/config/database", r#"{"host":"db.example.com","port":5432,"pool_size":10}"#),
    ("/config/log-level", "debug"),
    (OPENING_HOURS, "monday-friday: 08:00-20:00\nsaturday: 09:00-18:00\nsunday: closed\n"),
    ("/config/tax-rates", r#"{"standard":19,"reduced":7}"#),
    ("/flags/loyalty-points", r#"{"enabled":true}"#),
    ("/flags/paperless-receipts", r#"{"enabled":false}"#),
    ("/flags/self-checkout", r#"{"enabled":true,"rollout_percent":10}"#),
    ("/routes/api.example.com", r#"{"service":"shop","timeout":"5s"}"#),
    ("/routes/stock.example.com", r#"{"service":"inventory","timeout":"30s"}"#),
    ("/config/checkout", r#"{"currency":"EUR","payment":{"timeout_s":30,"retries":3},"receipt":"paper"}"#),
    ("/config/database", r#"{"host":"db.example.com","port":5432,"pool_size":20}"#),
    ("/config/checkout", r#"{"currency":"EUR","payment":{"timeout_s":30,"retries":3},"receipt":"email"}"#),
    ("/config/log-level", "info"),
    ("/flags/paperless-receipts", r#"{"enabled":true}"#),
    ("/config/checkout", r#"{"currency":"EUR","payment":{"timeout_s":45,"retries":3,"contactless":true},"receipt":"email"}"#),
];

/// A deployment of the staging configuration by mistake, for the user to find and roll back. `None` deletes a key.
#[rustfmt::skip]
pub(super) const BAD_DEPLOYMENT: [(&str, Option<&str>); 3] = [
    ("/config/database", Some(r#"{"host":"db.staging.example.com","port":5432,"pool_size":20}"#)),
    ("/config/new-basket", Some("on")),
    ("/config/tax-rates", None),
];

/// Returns the versions of the opening hours before the [`configuration`], oldest first.
pub(super) fn earlier_opening_hours() -> impl Iterator<Item = Entry> {
    let entry = |value: &str| (OPENING_HOURS.to_owned(), value.to_owned());
    EARLIER_OPENING_HOURS.into_iter().map(entry)
}

/// Returns the versions of the configuration, oldest first.
pub(super) fn configuration() -> impl Iterator<Item = Entry> {
    let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    std::iter::once(routes("30s")).chain(CONFIGURATION.into_iter().map(owned))
}

/// Returns the routing table of the gateway, in 13 kB of YAML. The bad deployment changes one timeout in its middle.
pub(super) fn routes(checkout_timeout: &str) -> Entry {
    let services = "accounts baskets catalog checkout coupons delivery invoices labels loyalty payments prices receipts returns search stock";
    let mut yaml =
        "# Routes of the store's gateway. Deployed from Git.\nlisten: 0.0.0.0:8443\nroutes:\n"
            .to_owned();
    for department in DEPARTMENTS {
        for service in services.split(' ') {
            let timeout = if (department, service) == ("frozen", "checkout") {
                checkout_timeout
            } else {
                "30s"
            };
            let _ = write!(
                yaml,
                "  - name: {department}-{service}\n    path: /{department}/{service}\n    \
                 upstream: http://{service}.example.com:8080\n    timeout: {timeout}\n    methods: [GET, POST]\n"
            );
        }
    }
    ("/config/routes.yaml".to_owned(), yaml)
}

/// Returns a number below `limit` that looks random, but depends only on `seed`.
pub(super) const fn pick(seed: u64, limit: u64) -> u64 {
    (seed.wrapping_mul(seed ^ 0x9e37_79b9_7f4a_7c15) >> 29) % limit
}

/// Returns the price of a product.
pub(super) fn price(product: u64) -> Entry {
    let cents = 49 + pick(product, 150) * 10;
    (
        format!("/shop/prices/{}", product_path(product)),
        format!(r#"{{"cents":{cents},"currency":"EUR"}}"#),
    )
}

/// Returns the stock level of a product at a step of the simulation.
pub(super) fn stock(product: u64, step: u64) -> Entry {
    let (units, shelf) = (pick(product + step, 200), 1 + product % 40);
    (
        format!("/inventory/{}", product_path(product)),
        format!(r#"{{"units":{units},"shelf":"A{shelf}"}}"#),
    )
}

fn product_path(product: u64) -> String {
    let department = DEPARTMENTS[pick(product, DEPARTMENTS.len() as u64) as usize];
    format!("{department}/sku-{}", 40_000 + product)
}

/// Returns an order with up to three items.
pub(super) fn order(number: u64) -> Entry {
    let mut items = String::new();
    for item in 0..=pick(number, 3) {
        let separator = if item == 0 { "" } else { "," };
        let sku = 40_000 + pick(number * 3 + item, PRODUCTS);
        let _ = write!(items, r#"{separator}"sku-{sku}""#);
    }

    let (till, cents) = (1 + number % 4, 99 + pick(number, 9000));
    (
        format!("/shop/orders/{}", 100_000 + number),
        format!(r#"{{"till":{till},"items":[{items}],"cents":{cents},"state":"paid"}}"#),
    )
}

/// Returns the status of a scanner at a step of the simulation.
pub(super) fn scanner(number: u64, step: u64) -> Entry {
    let battery = 100 - (number * 3 + step / 20) % 80;
    (
        format!("/devices/scanner-{:02}", number + 1),
        format!(r#"{{"battery_percent":{battery},"firmware":"4.2.1"}}"#),
    )
}
