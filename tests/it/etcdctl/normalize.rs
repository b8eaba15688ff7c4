//! Replaces output that necessarily differs between two servers: IDs, addresses, times.

/// Normalizes output. IDs are numbered in order of first appearance.
#[derive(Debug, Default)]
pub(super) struct Normalizer {
    ids: Vec<String>,
    lease: String,
}

impl Normalizer {
    /// Replaces `LEASE` with the ID of the last granted lease.
    pub(super) fn fill_in(&self, word: &str) -> String {
        word.replace("LEASE", &self.lease)
    }

    /// Replaces every ID, address, time and Raft term with a placeholder.
    pub(super) fn normalize(&mut self, text: &str) -> String {
        let granted = text
            .split_once("lease ")
            .filter(|_| text.contains(" granted with TTL("));
        if let Some((_, rest)) = granted {
            self.lease = rest.split(' ').next().unwrap_or_default().to_owned();
        }

        let mut text = text.to_owned();
        for time in [
            "took = ",
            "]. took ",
            "\"Took\" : ",
            "\"TTL\" : ",
            "\"ttl\":",
        ] {
            text = cut_after(&text, time, ",\n");
        }

        text = cut_after(&text, "remaining(", "s)");
        text = cut_after(&text, "etcdctl version: 3.6.", "\n");
        text = cut_after(&text, "http://", "\",]} ");
        text = cut_after(&text, "127.0.0.1:", "\",]} ");
        for number in ["\"raft_term\":", "\"RaftTerm\" : ", "\"raftTerm\":"] {
            text = cut_after(&text, number, ",}\n");
        }

        self.name_ids(&text)
    }

    /// Replaces IDs: hexadecimal or decimal words that are too long to be anything else.
    fn name_ids(&mut self, text: &str) -> String {
        let mut named = String::new();
        let mut word = String::new();
        for character in text.chars().chain([' ']) {
            if character.is_ascii_alphanumeric() {
                word.push(character);
                continue;
            }

            if word.len() > 10 && word.chars().all(|character| character.is_ascii_hexdigit()) {
                word = self.name(&word);
            }
            named.push_str(&word);
            named.push(character);
            word.clear();
        }

        named.trim_end().to_owned()
    }

    fn name(&mut self, id: &str) -> String {
        let position = self
            .ids
            .iter()
            .position(|known| known == id)
            .unwrap_or_else(|| {
                self.ids.push(id.to_owned());
                self.ids.len() - 1
            });
        format!("ID{position}")
    }
}

/// Replaces what follows each `mark`, up to one of the `ends`.
fn cut_after(text: &str, mark: &str, ends: &str) -> String {
    let mut chunks = text.split(mark);
    let mut cut = chunks.next().unwrap_or_default().to_owned();
    for chunk in chunks {
        let end = chunk
            .find(|character| ends.contains(character))
            .unwrap_or(chunk.len());
        cut.push_str(mark);
        cut.push('…');
        cut.push_str(&chunk[end..]);
    }

    cut
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_ids_in_order_of_appearance() {
        let mut normalizer = Normalizer::default();
        let text = "{\"cluster_id\":14841639068965178418,\"member_id\":10276657743932975437,\"revision\":2}";
        assert_eq!(
            normalizer.normalize(text),
            "{\"cluster_id\":ID0,\"member_id\":ID1,\"revision\":2}"
        );
        assert_eq!(normalizer.normalize("10276657743932975437"), "ID1");
    }

    #[test]
    fn substitutes_granted_lease() {
        let mut normalizer = Normalizer::default();
        let printed = normalizer.normalize("0 lease 694d8e9d2a3b4c0f granted with TTL(100s)\n");
        assert_eq!(printed, "0 lease ID0 granted with TTL(100s)");
        assert_eq!(
            normalizer.fill_in("--lease=LEASE"),
            "--lease=694d8e9d2a3b4c0f"
        );
    }

    #[test]
    fn masks_addresses_and_times() {
        let mut normalizer = Normalizer::default();
        let printed = normalizer.normalize("127.0.0.1:2379 is healthy: took = 1.5ms\n");
        assert_eq!(printed, "127.0.0.1:… is healthy: took = …");
        assert_eq!(
            normalizer.normalize("remaining(99s), x"),
            "remaining(…s), x"
        );
    }
}
