//! The file of users. It has one line for each user and hash function:
//!
//! ```text
//! name:SCRAM-SHA-256:iterations:salt:stored key:server key
//! ```
//!
//! The last three are in Base64, and are those of RFC 5802. Invariant: an unknown user gets the same
//! answers as a known one with a wrong password.

use std::io::Write;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::rand::{SecureRandom, SystemRandom};
use ring::{digest, hmac, pbkdf2};

use super::tls::read;

/// Kafka's default. The Java client refuses fewer, and a stranger can make the server compute them.
const ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(4095);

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

pub fn random() -> Result<[u8; 18], String> {
    let mut bytes = [0; 18];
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

pub struct Users(Vec<(String, Credential)>);

impl Users {
    pub fn load(path: &Path) -> Result<Users, String> {
        Users::parse(&read(path)?).map_err(|line| {
            format!("line {line} of {} is no user. Add users with `stonelogd add-user`", path.display())
        })
    }

    /// The error is the number of the wrong line.
    pub fn parse(text: &str) -> Result<Users, usize> {
        let lines = text
            .lines()
            .map(str::trim)
            .zip(1..)
            .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
        lines.map(|(line, number)| parse_line(line).ok_or(number)).collect::<Result<_, _>>().map(Users)
    }

    pub fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(user, _)| user == name)
    }

    /// For an unknown user, returns a credential that no password fits.
    pub fn find(&self, name: &str, hash: Hash) -> Credential {
        let found = self.0.iter().find(|(user, credential)| user == name && credential.hash.0 == hash.0);
        found.map(|(_, credential)| credential.clone()).unwrap_or_else(|| {
            let secret = self.0.first().map_or(&[][..], |(_, first)| &first.server_key);
            let salt = hash.sign(secret, name.as_bytes()).into_iter().take(18).collect();
            Credential { hash, iterations: ITERATIONS, salt, stored_key: Vec::new(), server_key: Vec::new() }
        })
    }

    /// What a new node proves to the members. The file gives these values, and so does a password. A
    /// node can read everything, so only the users count who `may_do_all`.
    pub fn secrets(&self, may_do_all: impl Fn(&str) -> bool) -> Vec<Vec<u8>> {
        let trusted = self.0.iter().filter(|(name, _)| may_do_all(name));
        trusted.map(|(_, credential)| credential.server_key.clone()).collect()
    }

    pub fn has_password(&self, name: &str, password: &[u8]) -> bool {
        let [hash, _] = *HASHES;
        let known = self.find(name, hash);
        known.has_stored_key(&Credential::new(hash, known.iterations, &known.salt, password).stored_key)
    }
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

/// Adds a user to the file, or replaces the user's password.
pub fn add(path: &Path, name: &str, password: &str) -> Result<(), String> {
    if !is_name(name) {
        return Err(format!("user name {name:?}: use letters, digits, '.', '_', '-' and '@'"));
    }
    if password.is_empty() || password.contains('\0') {
        return Err(
            "the password is empty, or has a zero byte. Give it as one line on standard input".to_string()
        );
    }
    // A file that is not a list of users must not be replaced.
    let old = if path.exists() { Users::load(path).and_then(|_| read(path))? } else { String::new() };
    let others = old.lines().filter(|line| line.trim().split(':').next() != Some(name));
    let mut text: String = others.map(|line| format!("{line}\n")).collect();
    for hash in *HASHES {
        text += &line(name, &Credential::new(hash, ITERATIONS, &random()?, password.as_bytes()));
    }
    replace(path, &text).map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// A running server reads the file at any time, so it must never see half of it.
fn replace(path: &Path, text: &str) -> std::io::Result<()> {
    let mut new = path.as_os_str().to_owned();
    new.push(format!(".{}.new", std::process::id()));
    let mut options = std::fs::OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.write(true).create_new(true).open(&new)?;
    let mut write = || {
        // The server often runs as another user than this command.
        if let Ok(old) = std::fs::metadata(path) {
            #[cfg(unix)]
            {
                use std::os::unix::fs::{MetadataExt, fchown};
                fchown(&file, Some(old.uid()), Some(old.gid()))?;
            }
            file.set_permissions(old.permissions())?;
        }
        file.write_all(text.as_bytes())
            .and_then(|()| file.sync_all())
            .and_then(|()| std::fs::rename(&new, path))
    };
    write().inspect_err(|_| drop(std::fs::remove_file(&new)))
}

/// The file of a running node. It is read for each use, so changes need no restart.
pub struct UsersFile {
    path: PathBuf,
    /// The last good content, and what is wrong with the file now.
    last: Mutex<(Arc<Users>, Option<String>)>,
}

impl UsersFile {
    pub fn open(path: &Path) -> Result<UsersFile, String> {
        Ok(UsersFile { path: path.to_path_buf(), last: Mutex::new((Arc::new(Users::load(path)?), None)) })
    }

    /// The users, or the last good ones while the file has a fault. This call blocks.
    pub fn current(&self) -> Arc<Users> {
        let (users, fault) = &mut *self.last.lock().unwrap_or_else(PoisonError::into_inner);
        match Users::load(&self.path) {
            Ok(new) => {
                fault.take().inspect(|_| tracing::info!("the file of users is good again"));
                *users = Arc::new(new);
            }
            Err(why) if fault.as_ref() == Some(&why) => {}
            Err(why) => {
                tracing::warn!(why, "the file of users cannot be used, so the last good users stay");
                *fault = Some(why);
            }
        }
        users.clone()
    }

    /// Runs `work` on a thread that may block.
    pub async fn with<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Users) -> T + Send + 'static,
    ) -> Option<T> {
        // More at once would let strangers take the threads that the logs need.
        static TURNS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(2);
        let (file, turn) = (self.clone(), TURNS.acquire().await);
        let done = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            work(&file.current())
        });
        done.await.ok()
    }
}
