//! Detection of easily guessed passwords.
//!
//! Nearly all of the thousand most common passwords are shorter than the minimum length. The remaining ones, and their
//! usual extensions, combine common words, names, keyboard rows, dates and repetitions. Instead of a list lookup, a
//! password is rejected if little remains after these parts are removed.

/// Characters that must remain after removing common parts.
const REST_MIN: usize = 4;
/// Shortest run of neighboring keys or letters that is removed.
const RUN_MIN: usize = 3;

const ROWS: [&str; 9] = [
    "abcdefghijklmnopqrstuvwxyz",
    "01234567890123456789",
    "qwertyuiop",
    "qwertzuiop",
    "azertyuiop",
    "asdfghjkl",
    "zxcvbnm",
    "yxcvbnm",
    "1qaz2wsx3edc4rfv5tgb6yhn7ujm",
];

/// Common words in passwords, without digits and signs. A longer word precedes its own prefixes.
const WORDS: [&str; 162] = [
    "administrator",
    "administration",
    "admin",
    "password",
    "passwort",
    "passphrase",
    "passwd",
    "kennwort",
    "motdepasse",
    "contrasena",
    "wachtwoord",
    "haslo",
    "parola",
    "senha",
    "pass",
    "secret",
    "geheim",
    "root",
    "toor",
    "username",
    "user",
    "guest",
    "default",
    "changeme",
    "changeit",
    "change",
    "letmein",
    "welcome",
    "willkommen",
    "bienvenue",
    "hello",
    "login",
    "logon",
    "access",
    "master",
    "system",
    "manager",
    "server",
    "service",
    "support",
    "operator",
    "console",
    "cluster",
    "kvorum",
    "quorum",
    "etcd",
    "kubernetes",
    "kube",
    "docker",
    "database",
    "backup",
    "network",
    "internet",
    "computer",
    "company",
    "office",
    "testing",
    "tester",
    "test",
    "temporary",
    "temp",
    "demo",
    "example",
    "sample",
    "public",
    "private",
    "security",
    "secure",
    "monkey",
    "dragon",
    "tiger",
    "lion",
    "eagle",
    "falcon",
    "shadow",
    "sunshine",
    "princess",
    "football",
    "baseball",
    "basketball",
    "soccer",
    "hockey",
    "superman",
    "batman",
    "spiderman",
    "starwars",
    "pokemon",
    "matrix",
    "ninja",
    "samurai",
    "warrior",
    "killer",
    "hunter",
    "ranger",
    "trustno",
    "iloveyou",
    "loveyou",
    "lovely",
    "love",
    "forever",
    "freedom",
    "summer",
    "winter",
    "spring",
    "autumn",
    "january",
    "february",
    "march",
    "april",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
    "sunday",
    "michael",
    "jessica",
    "jennifer",
    "jordan",
    "charlie",
    "thomas",
    "robert",
    "daniel",
    "andrew",
    "joshua",
    "matthew",
    "michelle",
    "ashley",
    "nicole",
    "amanda",
    "maggie",
    "buster",
    "ginger",
    "pepper",
    "cookie",
    "cheese",
    "banana",
    "orange",
    "purple",
    "yellow",
    "silver",
    "golden",
    "diamond",
    "mustang",
    "corvette",
    "ferrari",
    "mercedes",
    "porsche",
    "google",
    "facebook",
    "samsung",
    "microsoft",
    "windows",
    "linux",
];

/// Returns `true` if a password is easily guessed for this user.
pub(super) fn is_easy(password: &str, user: &str) -> bool {
    let plain = plain(password);
    if is_repetition(&plain) || of_few_letters(&plain) {
        return true;
    }

    let mut rest = plain;
    let name = self::plain(user);
    if name.chars().count() >= RUN_MIN {
        rest = rest.replace(&name, " ");
    }

    // Keyboard runs first, as they are not in the list of words.
    let rest = without_runs(&rest);
    rest_of_words(&rest) < REST_MIN
}

/// Converts to lower case, and replaces digits and signs by the letters they usually stand for.
fn plain(text: &str) -> String {
    let letters = text.chars().flat_map(char::to_lowercase);
    letters
        .map(|letter| match letter {
            '@' => 'a',
            '$' => 's',
            '!' => 'i',
            letter => letter,
        })
        .collect()
}

/// Returns `true` for repetitions like `abcabcabcabc`, also with an incomplete last part.
fn is_repetition(text: &str) -> bool {
    let letters: Vec<char> = text.chars().collect();
    let longest = letters.len() / 2;
    (1..=longest)
        .any(|period| (period..letters.len()).all(|at| letters[at] == letters[at - period]))
}

fn of_few_letters(text: &str) -> bool {
    let mut letters: Vec<char> = text.chars().collect();
    letters.sort_unstable();
    letters.dedup();
    letters.len() < REST_MIN
}

/// Replaces each run of neighboring characters, in either direction, by a gap.
fn without_runs(text: &str) -> String {
    let letters: Vec<char> = text.chars().collect();
    let mut rest = String::new();
    let mut at = 0;
    while at < letters.len() {
        let run = run_from(&letters[at..]);
        if run >= RUN_MIN {
            rest.push(' ');
            at += run;
        } else {
            rest.push(letters[at]);
            at += 1;
        }
    }

    rest
}

/// Returns the length of the run of neighboring or equal letters at the start.
fn run_from(letters: &[char]) -> usize {
    let same = letters.iter().take_while(|letter| **letter == letters[0]);
    let mut longest = same.count();
    for row in ROWS {
        let forwards: Vec<char> = row.chars().collect();
        let backwards: Vec<char> = row.chars().rev().collect();
        for row in [forwards, backwards] {
            for start in 0..row.len() {
                let pairs = row[start..].iter().zip(letters);
                longest = longest.max(pairs.take_while(|(a, b)| a == b).count());
            }
        }
    }

    longest
}

/// Counts the letters outside of common words; digits and signs do not count, as they are usual additions.
fn rest_of_words(text: &str) -> usize {
    // Digits may replace letters within words or be appended to them, so both readings are tried.
    let spelled: String = text.chars().map(letter_of).collect();
    let counted = |text: &str| {
        let mut rest = text.to_owned();
        for word in WORDS {
            rest = rest.replace(word, " ");
        }
        rest.chars().filter(|c| c.is_alphabetic()).count()
    };
    counted(text).min(counted(&spelled))
}

fn letter_of(c: char) -> char {
    match c {
        '0' => 'o',
        '1' => 'i',
        '3' => 'e',
        '4' => 'a',
        '5' => 's',
        '7' => 't',
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::is_easy;

    #[test]
    fn what_is_tried_first_is_easy() {
        for password in [
            "password1234",
            "P@ssw0rd1234",
            "passwordpassword",
            "adminadmin123",
            "administrator",
            "123456789012",
            "987654321098",
            "qwertyuiop12",
            "1qaz2wsx3edc",
            "aaaaaaaaaaaa",
            "abababababab",
            "abcdefghijkl",
            "letmein12345!",
            "Welcome2026!!",
            "Summer2026!!!",
            "changeme-changeme",
            "kvorum-admin-1",
            "iloveyou12345",
            "superman-batman",
            "qwerty123456",
            "asdfghjkl;12",
            "111111222222",
            "trustno1trustno1",
            "grace-hopper-1",
        ] {
            assert!(is_easy(password, "grace-hopper"), "{password}");
        }
    }

    #[test]
    fn what_is_ones_own_is_not() {
        for password in [
            "correct horse battery staple",
            "Tr0ub4dor&3xyz",
            "vier gelbe Kähne",
            "j3kd-92ks-qmw1",
            "дом на горе 17",
            "ocean hat lamp",
            "x9!fQ2#mZ7@k",
            "grace-hopper-likes-moths",
        ] {
            assert!(!is_easy(password, "grace-hopper"), "{password}");
        }
    }
}
