//! Turns entries, votes and ids into bytes, and back.
//!
//! Invariant: the default encoding reads all that any release has written. It stores fields and
//! variants with their names, so a type can gain a field, and both versions of openraft read the same
//! bytes.

use std::error::Error;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// How a store turns its entries, votes and log ids into bytes. The default is [`MessagePack`].
///
/// ```
/// use std::error::Error;
///
/// use serde::{Serialize, de::DeserializeOwned};
/// use stonelog_openraft::{Encoding, LogStore, stonelog::Options};
///
/// struct Json;
///
/// impl Encoding for Json {
///     const NAME: &str = "json";
///
///     fn encode<T: Serialize>(&self, value: &T) -> Result<Vec<u8>, Box<dyn Error + Send + Sync>> {
///         Ok(serde_json::to_vec(value)?)
///     }
///
///     fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, Box<dyn Error + Send + Sync>> {
///         Ok(serde_json::from_slice(bytes)?)
///     }
/// }
///
/// # openraft::declare_raft_types!(Types: D = String);
/// # let directory = tempfile::tempdir()?;
/// let store = LogStore::<Types, Json>::open_with_encoding(&directory, Options::new(), Json)?;
/// # Ok::<(), std::io::Error>(())
/// ```
pub trait Encoding: Send + Sync + 'static {
    /// A store keeps this name, and refuses to open with an encoding that has another. So an encoding
    /// must always read what was written under its name.
    const NAME: &'static str;

    /// Returns the bytes of `value`. Equal values need not give equal bytes.
    ///
    /// # Errors
    /// If the encoding cannot represent the value. The store then refuses it.
    fn encode<T: Serialize>(&self, value: &T) -> Result<Vec<u8>, Box<dyn Error + Send + Sync>>;

    /// Reads what `encode` has returned. The store also calls this before it stores a value, and
    /// refuses one that comes back as another.
    ///
    /// # Errors
    /// If the bytes are no `T`.
    fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, Box<dyn Error + Send + Sync>>;
}

/// The default [`Encoding`]: MessagePack with the names of fields. The [crate's
/// documentation](crate#the-default-encoding) lists the values that it refuses.
#[derive(Debug, Clone, Copy, Default)]
pub struct MessagePack;

/// Begins each value whose types have their human-readable form. MessagePack never uses this byte.
/// Version 1 of the store wrote the compact form, without a prefix.
///
/// serde buffers tagged, untagged and flattened values, and its buffer always claims to be
/// human-readable. So in those places, a type like `IpAddr` cannot read its compact form.
const HUMAN_READABLE: u8 = 0xC1;

impl Encoding for MessagePack {
    const NAME: &'static str = "messagepack";

    fn encode<T: Serialize>(&self, value: &T) -> Result<Vec<u8>, Box<dyn Error + Send + Sync>> {
        // Most ids and small entries then need only one allocation.
        let mut bytes = Vec::with_capacity(512);
        bytes.push(HUMAN_READABLE);
        value
            .serialize(&mut rmp_serde::Serializer::new(&mut bytes).with_struct_map().with_human_readable())?;
        Ok(bytes)
    }

    fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, Box<dyn Error + Send + Sync>> {
        let Some(bytes) = bytes.strip_prefix(&[HUMAN_READABLE]) else {
            return Ok(rmp_serde::from_slice(bytes)?);
        };
        Ok(T::deserialize(&mut rmp_serde::Deserializer::from_read_ref(bytes).with_human_readable())?)
    }
}
