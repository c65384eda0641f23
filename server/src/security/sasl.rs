//! The server's side of SASL: PLAIN (RFC 4616) and SCRAM (RFC 5802). There is no I/O.
//!
//! Invariant: only [`Step::Accepted`] lets a client in, and an exchange has one try.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::users::{Credential, HASHES, Hash, Users};

pub const MECHANISMS: [&str; 3] = ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"];

/// What the server waits for.
pub enum Exchange {
    Plain,
    First(Hash),
    Final { user: String, credential: Box<Credential>, header: String, nonce: String, messages: String },
}

/// Each step has a message for the client.
pub enum Step {
    Challenge(Exchange, Vec<u8>),
    /// With the name of the user.
    Accepted(String, Vec<u8>),
}

impl Exchange {
    pub fn new(mechanism: &str) -> Option<Exchange> {
        let scram = HASHES.iter().find(|hash| hash.0 == mechanism).map(|hash| Exchange::First(*hash));
        scram.or((mechanism == "PLAIN").then_some(Exchange::Plain))
    }

    /// Takes a message of the client. `own_nonce` must be random. The error is for the log.
    pub fn step(
        self,
        users: &Users,
        salt_secret: &[u8],
        message: &[u8],
        own_nonce: &str,
    ) -> Result<Step, String> {
        self.judge(users, salt_secret, message, own_nonce)
            .ok_or("a SASL message is malformed, or names two users")?
    }

    /// `None` if the message is malformed.
    fn judge(
        self,
        users: &Users,
        salt_secret: &[u8],
        message: &[u8],
        own_nonce: &str,
    ) -> Option<Result<Step, String>> {
        let message = std::str::from_utf8(message).ok()?;
        match self {
            Exchange::Plain => {
                let [acts_as, name, password] = message.split('\0').collect::<Vec<_>>()[..] else {
                    return None;
                };
                ["", name].contains(&acts_as).then_some(())?;
                let checked = users.check_password(name, password.as_bytes());
                Some(checked.map(|()| Step::Accepted(name.to_string(), Vec::new())))
            }
            Exchange::First(hash) => {
                let ["n" | "y", acts_as, bare] = message.splitn(3, ',').collect::<Vec<_>>()[..] else {
                    return None;
                };
                let mut fields = bare.split(',');
                let (name, nonce) = (fields.next()?.strip_prefix("n=")?, fields.next()?.strip_prefix("r=")?);
                (acts_as.is_empty() || acts_as.strip_prefix("a=") == Some(name)).then_some(())?;
                let (credential, nonce) =
                    (Box::new(users.find(name, hash, salt_secret)), format!("{nonce}{own_nonce}"));
                let answer =
                    format!("r={nonce},s={},i={}", BASE64.encode(&credential.salt), credential.iterations);
                let (header, messages) =
                    (BASE64.encode(message.strip_suffix(bare)?), format!("{bare},{answer}"));
                let next = Exchange::Final { user: name.to_string(), credential, header, nonce, messages };
                Some(Ok(Step::Challenge(next, answer.into())))
            }
            Exchange::Final { user, credential, header, nonce, messages } => {
                let (rest, proof) = message.rsplit_once(",p=")?;
                let (mut fields, messages) = (rest.split(','), format!("{messages},{rest}"));
                // Older librdkafka puts its own nonce in front once more.
                let is_ours =
                    fields.next()?.strip_prefix("c=")? == header && fields.next()?.ends_with(&nonce);
                let signature =
                    BASE64.encode(credential.hash.sign(&credential.server_key, messages.as_bytes()));
                is_ours.then_some(match credential.has_proof(&messages, &BASE64.decode(proof).ok()?) {
                    true => Ok(Step::Accepted(user, format!("v={signature}").into())),
                    false => Err(users.why_refused(&user, credential.hash)),
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::users::line;

    const NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

    fn users() -> Users {
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let credential = Credential::new(HASHES[0], 4096.try_into().unwrap(), &salt, b"pencil");
        Users::parse(&format!("# who may connect\r\n\r\n{}", line("user", &credential)), "users".as_ref())
            .unwrap()
    }

    /// Returns the server's last message, if it accepts the client.
    fn exchange(mechanism: &str, messages: &[&str]) -> Option<String> {
        let mut exchange = Exchange::new(mechanism)?;
        for message in messages {
            match exchange.step(&users(), b"secret", message.as_bytes(), NONCE).ok()? {
                Step::Challenge(next, _) => exchange = next,
                Step::Accepted(user, last) => return String::from_utf8(last).ok().filter(|_| user == "user"),
            }
        }
        None
    }

    /// The messages are the example of RFC 7677.
    #[test]
    fn scram_accepts_only_the_right_proof_for_this_exchange() {
        let first = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
        let last =
            format!("c=biws,r=rOprNGfwEbeRWgbNEkqO{NONCE},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        let signature = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        assert_eq!(exchange("SCRAM-SHA-256", &[first, &last]).as_deref(), Some(signature));
        assert_eq!(exchange("SCRAM-SHA-512", &[first, &last]), None);
        for (old, new) in
            [("user", "eve"), ("p=dHzb", "p=dHzc"), ("r=rO", "r=xO"), ("n,,", "y,,"), ("n,,", "n,a=eve,")]
        {
            assert_eq!(
                exchange("SCRAM-SHA-256", &[&first.replace(old, new), &last.replace(old, new)]),
                None,
                "{new}"
            );
        }
        let without_proof = format!("c=biws,r=x{NONCE},p=");
        assert_eq!(exchange("SCRAM-SHA-256", &["n,,n=eve,r=x", &without_proof]), None);
    }

    #[test]
    fn plain_accepts_only_the_right_password() {
        let messages = [
            "\0user\0pencil",
            "user\0user\0pencil",
            "eve\0user\0pencil",
            "\0user\0pen",
            "\0eve\0",
            "",
            "\0\0",
        ];
        let accepted = messages.map(|message| exchange("PLAIN", &[message]).is_some());
        assert_eq!(accepted, [true, true, false, false, false, false, false]);
    }
}
