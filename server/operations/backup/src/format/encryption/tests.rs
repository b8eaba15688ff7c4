//! Round trips, error reporting, and compatibility with files from other implementations.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use kvorum_pki::age_keys::KeyError;

use super::*;

const TAG_BYTES: usize = 16;

const PRIVATE_KEY: &str =
    "AGE-SECRET-KEY-1YYN8N7GEWYCFWPSJYAUH8M5WPJTTE4Q04CJY3DZEWMHZH7G4DJCSJYM3S5";
/// `printf greeting | age -r OTHER_KEY -r THIS_KEY | base64`, with age 1.3.
const AGE_TOOL_FILE: &str = "YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBVdWVJVEtzc0labithaDkxYi8yNDJZYTBNMU9IWVI\
    rRHRTVTByQ3d6dkg4CjBpakRFamNhc0I5a2RQM1lMUjdHcmdDWEhNRjhjcUM2M291a0xxdUN2bGcKLT4gWDI1NTE5IHZXQkdhVGN2YmZlekhKKzBu\
    L2k5dCtyMVZuZitTb1pPZlo2N3JERGQ2anMKOEdEV3M2dnVhbTNlbmx4bHo4ZmdCZHkyalhaOFdLU0ZxeHJoSEtsbWlMbwotLS0gd0psV1h4Z3Bq\
    d2hDSFRDcU1RUDZLcklHYWkxdnYvb2MzTU9DbGt0YjNrcwo6p+i08jaHlwLvPOPxGYlbdN+fl7ZE1rtYedCsagUvVK0axWdF3iSL";

fn private(keys: &[&PrivateKey]) -> DecryptionKeys {
    DecryptionKeys::new(keys.iter().map(|key| (*key).clone()).collect())
}

fn pattern(size: usize) -> Vec<u8> {
    (0..size).map(|offset| (offset % 251) as u8).collect()
}

/// Reader that returns at most `max_bytes` per call.
struct ShortReads<'a> {
    rest: &'a [u8],
    max_bytes: usize,
}

impl Read for ShortReads<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(self.max_bytes);
        self.rest.read(&mut buffer[..length])
    }
}

/// Decrypts a file that arrives in parts of at most `max_bytes`.
fn decrypt_parts(
    file: &[u8],
    max_bytes: usize,
    keys: &DecryptionKeys,
) -> Result<Vec<u8>, EncryptionError> {
    let input = ShortReads {
        rest: file,
        max_bytes,
    };
    let mut content = Vec::new();
    copy_payload(open(input, keys)?, &mut content).expect("writes to memory")?;
    Ok(content)
}

#[test]
fn round_trips_any_size_with_any_recipient() {
    let keys = [PrivateKey::generate(), PrivateKey::generate()];
    let public = keys.each_ref().map(PrivateKey::public_key);
    let other = PrivateKey::generate();

    for size in [
        0,
        1,
        CHUNK_BYTES - 1,
        CHUNK_BYTES,
        CHUNK_BYTES + 1,
        3 * CHUNK_BYTES,
    ] {
        let content = pattern(size);
        let mut encryptor = Encryptor::new(&public).expect("has recipients");
        let mut file = Vec::new();
        for part in content.chunks(40_000) {
            file.extend_from_slice(&encryptor.update(part).expect("encrypts"));
        }
        file.extend_from_slice(&encryptor.finish().expect("encrypts"));

        for keys in [private(&[&keys[0]]), private(&[&other, &keys[1]])] {
            for part in [5000, 70_000, usize::MAX] {
                let decrypted = decrypt_parts(&file, part, &keys);
                assert!(
                    decrypted.as_ref() == Ok(&content),
                    "{size} bytes in parts of {part}"
                );
            }
        }

        assert_eq!(
            decrypt(&file, &private(&[&other])),
            Err(EncryptionError::WrongKey)
        );
    }
}

#[test]
fn detects_truncation_and_bit_flips() {
    let key = PrivateKey::generate();
    let keys = private(&[&key]);
    let file = encrypt([b"greeting"], &[key.public_key()])
        .expect("encrypts")
        .concat();
    assert_eq!(decrypt(&file, &keys), Ok(Bytes::from_static(b"greeting")));

    for offset in 0..file.len() {
        assert!(
            decrypt(&file[..offset], &keys).is_err(),
            "truncated at {offset}"
        );
        for bit in 0..8 {
            let mut flipped = file.to_vec();
            flipped[offset] ^= 1 << bit;
            assert!(decrypt(&flipped, &keys).is_err(), "flipped at {offset}");
        }
    }
}

#[test]
fn distinguishes_failure_causes() {
    use EncryptionError::{Corrupt, Truncated, UnknownFormat};

    let key = PrivateKey::generate();
    let keys = private(&[&key]);
    let encrypted = |size| {
        encrypt([pattern(size)], &[key.public_key()])
            .expect("encrypts")
            .concat()
    };
    let file = &encrypted(2 * CHUNK_BYTES)[..];

    let mut flipped = file.to_vec();
    flipped[1000] ^= 1;
    let extended = [file, b"x"].concat();
    let extended_short = [&encrypted(100)[..], b"x"].concat();

    for (case, file, expected) in [
        ("empty", &[][..], Truncated),
        ("partial header", &file[..50], Truncated),
        (
            "missing chunk",
            &file[..file.len() - CHUNK_BYTES - TAG_BYTES],
            Truncated,
        ),
        ("partial chunk", &file[..file.len() - 1], Corrupt),
        ("flipped bit", &flipped, Corrupt),
        ("data after a full chunk", &extended, Corrupt),
        ("data after a short chunk", &extended_short, Corrupt),
        ("other format", b"this is not an age file\n", UnknownFormat),
    ] {
        assert_eq!(decrypt(file, &keys).err(), Some(expected), "{case}");
        assert_eq!(
            decrypt_parts(file, 5000, &keys).err(),
            Some(expected),
            "{case}"
        );
    }
}

#[test]
fn decrypts_file_from_age_tool() {
    let keys = PrivateKey::parse_file(&format!("# created: today\n\n{PRIVATE_KEY}\n"));
    let file = STANDARD.decode(AGE_TOOL_FILE).expect("is base64");
    let decrypted = decrypt(&file, &DecryptionKeys::new(keys.expect("a key")));
    assert_eq!(decrypted, Ok(Bytes::from_static(b"greeting")));
}

#[test]
fn parses_valid_keys_and_rejects_others() {
    let key = PrivateKey::generate();
    let text = key.to_text();
    let public = key.public_key().to_string();
    assert_eq!(public.parse(), Ok(key.public_key()));

    let read = PrivateKey::parse_file(&text).expect("is a key");
    assert_eq!(read[0].public_key(), key.public_key());

    for other in ["", "age1", &public[1..], &public[..61], "age1pq1xyz"] {
        assert_eq!(
            other.parse::<PublicKey>(),
            Err(KeyError::InvalidPublicKey),
            "{other}"
        );
    }

    for (file, error) in [
        ("# nothing\n", KeyError::NoPrivateKey),
        (&public, KeyError::NoPrivateKey),
        (
            &format!("\n{}", &text[..70]),
            KeyError::InvalidPrivateKey(2),
        ),
    ] {
        assert_eq!(PrivateKey::parse_file(file).err(), Some(error), "{file}");
    }
}

#[test]
fn rejects_low_order_public_keys() {
    let order_8 = b"e0eb7a7c3b41b8ae1656e3faf19fc46ada098deb9c32b1fd866205165f49b800";
    let order_8 = data_encoding::HEXLOWER.decode(order_8).expect("is hex");
    // X25519 ignores the highest bit.
    let zero_with_high_bit = [&[0; 31][..], &[0x80]].concat();

    for point in [vec![0; 32], zero_with_high_bit, order_8] {
        let prefix = bech32::Hrp::parse_unchecked("age");
        let text = bech32::encode::<bech32::Bech32>(prefix, &point).expect("encodes");
        assert_eq!(text.parse::<PublicKey>(), Err(KeyError::LowOrderPublicKey));
    }
}
