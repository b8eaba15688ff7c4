//! Round trips, every damage of a file, and a file that `age` has written.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;

const PRIVATE_KEY: &str =
    "AGE-SECRET-KEY-1YYN8N7GEWYCFWPSJYAUH8M5WPJTTE4Q04CJY3DZEWMHZH7G4DJCSJYM3S5";
/// `printf greeting | age -r OTHER_KEY -r THIS_KEY | base64`, by version 1.3.
const FILE_OF_AGE: &str = "YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBVdWVJVEtzc0labithaDkxYi8yNDJZYTBNMU9IWVI\
    rRHRTVTByQ3d6dkg4CjBpakRFamNhc0I5a2RQM1lMUjdHcmdDWEhNRjhjcUM2M291a0xxdUN2bGcKLT4gWDI1NTE5IHZXQkdhVGN2YmZlekhKKzBu\
    L2k5dCtyMVZuZitTb1pPZlo2N3JERGQ2anMKOEdEV3M2dnVhbTNlbmx4bHo4ZmdCZHkyalhaOFdLU0ZxeHJoSEtsbWlMbwotLS0gd0psV1h4Z3Bq\
    d2hDSFRDcU1RUDZLcklHYWkxdnYvb2MzTU9DbGt0YjNrcwo6p+i08jaHlwLvPOPxGYlbdN+fl7ZE1rtYedCsagUvVK0axWdF3iSL";

fn private(keys: &[&PrivateKey]) -> DecryptionKeys {
    DecryptionKeys::Private(keys.iter().map(|key| (*key).clone()).collect())
}

fn new_key() -> PrivateKey {
    PrivateKey::generate().expect("random numbers")
}

/// Decrypts a file that arrives in parts of this size.
fn decrypt_parts(
    file: &[u8],
    size: usize,
    keys: &DecryptionKeys,
) -> Result<Vec<u8>, EncryptionError> {
    let mut decryptor = Decryptor::new(keys);
    let mut content = Vec::new();
    for part in file.chunks(size) {
        content.extend_from_slice(&decryptor.update(part)?);
    }
    content.extend_from_slice(&decryptor.finish()?);
    Ok(content)
}

#[test]
fn files_of_any_size_come_back_with_any_of_the_keys() {
    let keys = [new_key(), new_key()];
    let public = keys.each_ref().map(PrivateKey::public_key);
    for size in [
        0,
        1,
        CHUNK_BYTES - 1,
        CHUNK_BYTES,
        CHUNK_BYTES + 1,
        3 * CHUNK_BYTES,
    ] {
        let content: Vec<u8> = (0..size).map(|at| (at % 251) as u8).collect();
        let mut encryptor = Encryptor::new(&public).expect("random numbers");
        let own = DecryptionKeys::File(encryptor.file_key());
        let mut file = Vec::new();
        for part in content.chunks(40_000) {
            file.extend_from_slice(&encryptor.update(part).expect("encrypts"));
        }

        file.extend_from_slice(&encryptor.finish().expect("encrypts"));
        for keys in [
            &private(&[&keys[0]]),
            &private(&[&new_key(), &keys[1]]),
            &own,
        ] {
            for part in [5000, 70_000, usize::MAX] {
                let opened = decrypt_parts(&file, part, keys);
                assert!(
                    opened.as_ref() == Ok(&content),
                    "{size} bytes in parts of {part}"
                );
            }
        }

        let refused = [private(&[]), private(&[&new_key()])].map(|keys| decrypt(&file, &keys));
        let reasons = [EncryptionError::NoKey, EncryptionError::WrongKey];
        assert_eq!(refused, reasons.map(Err));
    }
}

#[test]
fn every_cut_and_every_flipped_bit_is_found() {
    let public = [new_key().public_key()];
    let seal = |content: &[u8]| {
        let mut encryptor = Encryptor::new(&public).expect("random numbers");
        let keys = DecryptionKeys::File(encryptor.file_key());
        let begin = encryptor.update(content).expect("encrypts");
        let end = encryptor.finish().expect("encrypts");
        ([begin, end].concat(), keys)
    };
    let (file, keys) = seal(b"greeting");
    assert_eq!(decrypt(&file, &keys), Ok(Bytes::from_static(b"greeting")));

    for at in 0..file.len() {
        assert!(decrypt(&file[..at], &keys).is_err(), "cut at {at}");
        for bit in 0..8 {
            let mut flipped = file.clone();
            flipped[at] ^= 1 << bit;
            assert!(decrypt(&flipped, &keys).is_err(), "flipped at {at}");
        }
    }

    // A cut between two chunks, which leaves only sound ones.
    let (file, keys) = seal(&vec![0; 2 * CHUNK_BYTES]);
    let cut = &file[..file.len() - CHUNK_BYTES - TAG_BYTES];
    assert_eq!(decrypt(cut, &keys), Err(EncryptionError::Damaged));
}

#[test]
fn a_file_of_age_is_opened() {
    let keys = PrivateKey::parse_file(&format!("# created: today\n\n{PRIVATE_KEY}\n"));
    let file = STANDARD.decode(FILE_OF_AGE).expect("is base64");
    let opened = decrypt(&file, &DecryptionKeys::Private(keys.expect("a key")));
    assert_eq!(opened, Ok(Bytes::from_static(b"greeting")));
}

#[test]
fn keys_are_read_as_written_and_others_refused() {
    let key = new_key();
    let text = key.to_text().expect("is encoded");
    let public = key.public_key().to_string();
    assert_eq!(public.parse(), Ok(key.public_key()));

    let read = PrivateKey::parse_file(&text).expect("is a key");
    assert_eq!(read[0].public_key(), key.public_key());
    assert_eq!(text.parse::<PublicKey>(), Err(KeyError::Private));

    for other in ["", "age1", &public[1..], &public[..61], "age1pq1xyz"] {
        assert_eq!(
            other.parse::<PublicKey>(),
            Err(KeyError::NotPublic),
            "{other}"
        );
    }

    for (file, error) in [
        ("# nothing\n", KeyError::NoPrivate),
        (&public, KeyError::NoPrivate),
        (&format!("\n{}", &text[..70]), KeyError::DamagedPrivate(2)),
    ] {
        assert_eq!(PrivateKey::parse_file(file).err(), Some(error), "{file}");
    }
}
