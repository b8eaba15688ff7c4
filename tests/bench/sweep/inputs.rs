//! Seeded keys and values that resemble configuration: folders of varied size, with JSON, short texts and tokens.

use std::{fmt::Write as _, sync::Arc};

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::Rng;

/// Number of keys in the large store by default. They have about 80 MB.
pub(super) const FULL_SIZE: u64 = 300_000;
pub(super) const STORE_PREFIX: &str = "/app/";
/// The key that is written last.
pub(super) const LAST_KEY: &str = "/app/last";

const WORDS: [&str; 12] = [
    "billing",
    "cache",
    "catalog",
    "checkout",
    "db",
    "gateway",
    "identity",
    "inventory",
    "mail",
    "queue",
    "search",
    "web",
];

/// Scales a count of the full size to a run with this many keys.
pub(super) fn scaled(count: u64, keys: u64) -> u64 {
    (count * keys).div_ceil(FULL_SIZE)
}

/// The content of a store.
#[derive(Clone)]
pub(super) struct Inputs {
    pub(super) seed: u64,
    /// All keys but [`LAST_KEY`].
    pub(super) puts: Arc<[pb::PutRequest]>,
}

impl Inputs {
    pub(super) fn generate(count: u64, seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let keys = keys(STORE_PREFIX, count.saturating_sub(1), &mut random);
        let puts = keys
            .iter()
            .map(|key| pb::PutRequest::new(key, value(16, &mut random)));
        Self {
            seed,
            puts: puts.collect(),
        }
    }

    pub(super) fn keys(&self) -> u64 {
        self.puts.len() as u64 + 1
    }

    /// Returns the folder that is written first.
    pub(super) fn folder(&self) -> String {
        let key = self
            .puts
            .first()
            .map(|put| String::from_utf8_lossy(&put.key));
        let folder = key.as_ref().and_then(|key| key.rsplit_once('/'));
        folder.map_or_else(|| STORE_PREFIX.to_owned(), |parts| format!("{}/", parts.0))
    }
}

/// Returns distinct keys in folders of about a hundred, not in their sort order.
pub(super) fn keys(prefix: &str, count: u64, random: &mut Rng) -> Vec<String> {
    let mut folder = String::new();
    let key = |number| {
        if number == 0 || random.u8(..100) == 0 {
            folder = format!("{}-{:x}", word(random), random.u32(..));
        }
        format!("{prefix}{folder}/{}-{number}", word(random))
    };
    (0..count).map(key).collect()
}

/// Returns a value. Most are JSON objects of up to `fields_max` fields.
pub(super) fn value(fields_max: u32, random: &mut Rng) -> String {
    match random.u8(..10) {
        0 => random.u16(..).to_string(),
        1 => format!("{:032x}{:032x}", random.u128(..), random.u128(..)),
        _ => {
            let mut text = format!(r#"{{"id":{}"#, random.u32(..));
            for field in 0..random.u32(..=fields_max) {
                let name = word(random);
                let _ = match random.u8(..3) {
                    0 => write!(text, r#","{name}_{field}":"{:016x}""#, random.u64(..)),
                    1 => write!(
                        text,
                        r#","{name}_{field}":"https://{}.internal/größe""#,
                        word(random)
                    ),
                    _ => write!(text, r#","{name}_{field}":{}"#, random.u32(..)),
                };
            }
            text + "}"
        }
    }
}

/// Returns a configuration file with this many users, and as many applications.
pub(super) fn sections(count: u64) -> String {
    let mut file = String::new();
    for number in 0..count {
        let user = format!("[users.user-{number}]\nprefix = '/user/{number}/'");
        let key = format!("public-key = 'sha256:{number:064x}'");
        let application = format!("[applications.app-{number}]\nprefix = '/app/{number}/'");
        let _ = writeln!(file, "{user}\n{key}\n{application}");
    }
    file
}

fn word(random: &mut Rng) -> &'static str {
    WORDS[random.usize(..WORDS.len())]
}
