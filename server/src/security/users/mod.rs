//! The file of users. It has one line for each user and hash function:
//!
//! ```text
//! name:SCRAM-SHA-256:iterations:salt:stored key:server key
//! ```
//!
//! The last three are in Base64, and are those of RFC 5802. Invariant: an unknown user gets the same
//! answers as a known one with a wrong password.

pub mod edit;
pub mod live;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::path::Path;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::rand::{SecureRandom, SystemRandom};
use ring::{digest, hmac, pbkdf2};

use super::text;

/// Kafka's default. The Java client refuses fewer, and a stranger can make the server compute them.
const ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(4095);
const SALT_BYTES: usize = 18;

#[derive(Clone, Copy)]
pub struct Hash(pub &'static str, hmac::Algorithm, pbkdf2::Algorithm);

pub static HASHES: LazyLock<[Hash; 2]> = LazyLock::new(|| {
    [
        Hash("SCRAM-SHA-256", hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
        Hash("SCRAM-SHA-512", hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
    ]
});

impl Hash {
    pub fn sign(self, key: &[u8], text: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.1, key), text).as_ref().to_vec()
    }

    pub fn digest(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.1.digest_algorithm(), bytes).as_ref().to_vec()
    }
}

pub fn random() -> Result<[u8; SALT_BYTES], String> {
    let mut bytes = [0; SALT_BYTES];
    SystemRandom::new().fill(&mut bytes).map_err(|_| "the system has no random numbers")?;
    Ok(bytes)
}

#[derive(Clone)]
pub struct Credential {
    pub hash: Hash,
    pub iterations: NonZeroU32,
    pub salt: Vec<u8>,
    stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
}

impl Credential {
    pub fn new(hash: Hash, iterations: NonZeroU32, salt: &[u8], password: &[u8]) -> Credential {
        let mut salted = vec![0; hash.1.digest_algorithm().output_len()];
        pbkdf2::derive(hash.2, iterations, salt, password, &mut salted);
        let (stored_key, server_key) =
            (hash.digest(&hash.sign(&salted, b"Client Key")), hash.sign(&salted, b"Server Key"));
        Credential { hash, iterations, salt: salt.to_vec(), stored_key, server_key }
    }

    /// Compares in constant time.
    fn has_stored_key(&self, key: &[u8]) -> bool {
        let ours = hmac::Key::new(self.hash.1, &self.salt);
        !self.stored_key.is_empty()
            && hmac::verify(&ours, key, hmac::sign(&ours, &self.stored_key).as_ref()).is_ok()
    }

    /// Checks the proof of a SCRAM client over the messages of the exchange.
    pub fn has_proof(&self, messages: &str, proof: &[u8]) -> bool {
        let signature = self.hash.sign(&self.stored_key, messages.as_bytes());
        let client_key: Vec<u8> = proof.iter().zip(&signature).map(|(one, other)| one ^ other).collect();
        self.has_stored_key(&self.hash.digest(&client_key)) && proof.len() == signature.len()
    }
}

#[derive(Default)]
pub struct Users {
    /// The lines of each user's current password, in the order of [`HASHES`].
    credentials: BTreeMap<String, Vec<Credential>>,
    /// The users who also have lines of an earlier password.
    repeated: BTreeSet<String>,
}

impl Users {
    pub fn load(path: &Path) -> Result<Users, String> {
        Users::parse(&text::read(path)?, path)
    }

    pub fn parse(text: &str, path: &Path) -> Result<Users, String> {
        let mut users = Users::default();
        let lines = text.lines().map(str::trim).zip(1_usize..);
        for (line, number) in lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
            let (name, credential) = parse_line(line).ok_or_else(|| {
                format!("line {number} of {} is no user. Add users with `stonelogd add-user`", path.display())
            })?;
            users.credentials.entry(name).or_default().push(credential);
        }
        for (name, credentials) in &mut users.credentials {
            if keep_last_password(credentials) > 1 {
                users.repeated.insert(name.clone());
            }
        }
        Ok(users)
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.credentials.keys().map(String::as_str)
    }

    pub fn has(&self, name: &str) -> bool {
        self.credentials.contains_key(name)
    }

    /// For an unknown user, returns a credential that no password fits. Strangers see its salt, so
    /// `salt_secret` must not depend on any password.
    pub fn find(&self, name: &str, hash: Hash, salt_secret: &[u8]) -> Credential {
        let salt = hash.sign(salt_secret, name.as_bytes()).into_iter().take(SALT_BYTES).collect();
        let mock =
            Credential { hash, iterations: ITERATIONS, salt, stored_key: Vec::new(), server_key: Vec::new() };
        let mut known = self.credentials.get(name).into_iter().flatten();
        known.find(|credential| credential.hash.0 == hash.0).cloned().unwrap_or(mock)
    }

    /// What a new node proves to the members. The file gives these values, and so does a password. A
    /// node can read everything, so only the users count who `may_do_all`.
    pub fn secrets(&self, may_do_all: impl Fn(&str) -> bool) -> Vec<Vec<u8>> {
        let trusted = self.credentials.iter().filter(|(name, _)| may_do_all(name));
        trusted.flat_map(|(_, lines)| lines).map(|credential| credential.server_key.clone()).collect()
    }

    /// The error is for the log, and not for the client.
    pub fn check_password(&self, name: &str, password: &[u8]) -> Result<(), String> {
        let [usual, _] = *HASHES;
        let hash = self.credentials.get(name).and_then(|lines| lines.first()).map_or(usual, |line| line.hash);
        // No client sees this salt. An unknown user only has to take as long as a known one.
        let known = self.find(name, hash, &[]);
        let given = Credential::new(hash, known.iterations, &known.salt, password);
        if known.has_stored_key(&given.stored_key) { Ok(()) } else { Err(self.why_refused(name, hash)) }
    }

    /// An unknown name stays out of the log, because it can be a password in the wrong field.
    pub fn why_refused(&self, name: &str, hash: Hash) -> String {
        match self.credentials.get(name) {
            Some(lines) if lines.iter().any(|line| line.hash.0 == hash.0) => {
                format!("wrong password for {name}")
            }
            Some(_) => format!("{name} has no current line for {}. Run `stonelogd add-user`", hash.0),
            None => "unknown user".to_string(),
        }
    }
}

/// Takes the lines of one user, and returns how many passwords they had. If only one hash function has
/// got a new line, the line of the other goes too, or the old password would still work there.
fn keep_last_password(lines: &mut Vec<Credential>) -> usize {
    let by_hash = HASHES.map(|hash| {
        let mut own: Vec<Credential> = lines.iter().filter(|line| line.hash.0 == hash.0).cloned().collect();
        own.dedup_by(|one, other| one.stored_key == other.stored_key);
        own
    });
    let passwords = by_hash.iter().map(Vec::len).max().unwrap_or(0);
    *lines =
        by_hash.into_iter().filter(|own| own.len() == passwords).filter_map(|mut own| own.pop()).collect();
    passwords
}

fn parse_line(line: &str) -> Option<(String, Credential)> {
    let [name, hash, iterations, salt, stored, server] = line.split(':').collect::<Vec<_>>()[..] else {
        return None;
    };
    let hash = *HASHES.iter().find(|known| known.0 == hash)?;
    let key =
        |text| BASE64.decode(text).ok().filter(|key| key.len() == hash.1.digest_algorithm().output_len());
    let (iterations, salt) = (iterations.parse().ok()?, BASE64.decode(salt).ok()?);
    Some((
        name.to_string(),
        Credential { hash, iterations, salt, stored_key: key(stored)?, server_key: key(server)? },
    ))
}

pub fn line(name: &str, it: &Credential) -> String {
    let [salt, stored, server] = [&it.salt, &it.stored_key, &it.server_key].map(|bytes| BASE64.encode(bytes));
    format!("{name}:{}:{}:{salt}:{stored}:{server}\n", it.hash.0, it.iterations)
}

pub fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte))
}
