//! One declaration for each request and each answer, with the names of Kafka's schemas.
//!
//! `name: Type [versions] = default` declares a field. Without versions, every version of the struct
//! around it has the field. A request that lacks a field gives it the default, and an answer drops it.
//! Tagged fields are optional, so most are left out. `=> tag N field` after an answer declares an error code
//! with that tag. An `Option<Uuid>` is `None` in the versions that name a topic by text.
//!
//! Invariant: the order of the fields is their order on the wire. The differential test reads every
//! version with Kafka's schemas.

mod acls;
mod cluster;
mod configs;
mod consumer_groups;
mod groups;
mod offsets;
mod records;
mod session;
mod topics;
mod transactions;

pub use acls::*;
pub use cluster::*;
pub use configs::*;
pub use consumer_groups::*;
pub use groups::*;
pub use offsets::*;
pub use records::*;
pub use session::*;
pub use topics::*;
pub use transactions::*;
