//! Almost valid requests: bytes mutated as by a broken client, a broken network or an attacker who knows the format.

use bytes::Bytes;
use kvorum_oracle::generate::SeededRandom;

/// Applies one to three mutations to a message.
pub(crate) fn mutate(rng: &mut SeededRandom, message: &[u8]) -> Bytes {
    let mut bytes = message.to_vec();
    for _ in 0..=rng.pick(&[0, 0, 0, 1, 2]) {
        mutate_once(rng, &mut bytes);
    }
    bytes.into()
}

fn mutate_once(rng: &mut SeededRandom, bytes: &mut Vec<u8>) {
    let at = rng.index(bytes.len() + 1);
    match rng.below(10) {
        0 => bytes.truncate(at),
        1 => flip(rng, bytes),
        2 => drop(bytes.splice(at..at, noise(rng))),
        3 => {
            // Duplicate a field or part of one.
            let end = at + rng.index(bytes.len() - at + 1);
            let piece = bytes[at..end].to_vec();
            bytes.extend(piece);
        }
        4 => {
            let end = at + rng.index((bytes.len() - at).min(4) + 1);
            bytes.drain(at..end);
        }
        5 => bytes.extend_from_within(..),
        6 => bytes.extend(noise(rng)),
        7 => bytes.extend(unknown_field(rng)),
        8 => {
            let field = unknown_field(rng);
            bytes.splice(0..0, field);
        }
        _ => bytes.extend(known_field(rng)),
    }
}

fn flip(rng: &mut SeededRandom, bytes: &mut [u8]) {
    if bytes.is_empty() {
        return;
    }

    let at = rng.index(bytes.len());
    bytes[at] = match rng.below(4) {
        0 => 0,
        1 => 0xff,
        2 => bytes[at] ^ (1 << rng.below(8)),
        _ => rng.any().to_le_bytes()[0],
    };
}

fn noise(rng: &mut SeededRandom) -> Vec<u8> {
    (0..rng.index(12))
        .map(|_| rng.any().to_le_bytes()[0])
        .collect()
}

fn varint(mut value: u64, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    out.push(value.to_le_bytes()[0]);
}

/// Returns a field with an unused number and any wire type, including groups.
fn unknown_field(rng: &mut SeededRandom) -> Vec<u8> {
    let number = rng.pick(&[15, 99, 2_047, 536_870_911]);
    let mut field = Vec::new();
    match rng.below(6) {
        0 => {
            varint(number << 3, &mut field);
            varint(rng.any(), &mut field);
        }
        1 => {
            varint(number << 3 | 1, &mut field);
            field.extend(rng.any().to_le_bytes());
        }
        2 => {
            varint(number << 3 | 2, &mut field);
            varint(3, &mut field);
            field.extend(b"new");
        }
        3 => {
            varint(number << 3 | 5, &mut field);
            field.extend([1, 2, 3, 4]);
        }
        4 => {
            varint(number << 3 | 3, &mut field);
            field.extend([0x08, 0x01]);
            varint(number << 3 | 4, &mut field);
        }
        _ => {
            varint(number << 3 | rng.pick(&[4, 6, 7]), &mut field);
            field.extend([0, 0]);
        }
    }

    field
}

/// Returns a field with a low number and random content. It often collides with a real field of another type.
fn known_field(rng: &mut SeededRandom) -> Vec<u8> {
    let number = 1 + rng.below(14);
    let mut field = Vec::new();
    if rng.one_in(3) {
        varint(number << 3 | 2, &mut field);
        let content = noise(rng);
        varint(content.len() as u64, &mut field);
        field.extend(content);
    } else {
        varint(number << 3, &mut field);
        let any = rng.any();
        varint(
            rng.pick(&[0, 1, 2, 1 << 31, 1 << 63, u64::MAX, any]),
            &mut field,
        );
    }

    field
}
