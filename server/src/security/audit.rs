//! Logs who has changed a topic or a rule.
//!
//! Invariant: a change whose outcome is unknown gets its line too, because it may still take effect.

use std::net::IpAddr;

use super::acl::Client;

#[derive(Clone, Copy)]
pub enum Author<'a> {
    Client(&'a Client),
    /// The settings file of this node.
    Settings,
}

impl<'a> Author<'a> {
    pub fn user_and_host(self) -> (&'a str, Option<IpAddr>) {
        match self {
            Author::Client(client) => (&client.principal, Some(client.host)),
            Author::Settings => ("settings", None),
        }
    }
}

/// Takes the author, whether the change is confirmed, and then the arguments of `tracing::info`.
macro_rules! audit {
    ($author:expr, $is_confirmed:expr, $($rest:tt)*) => {{
        let (user, host) = $author.user_and_host();
        let (host, unconfirmed) = (host.map(tracing::field::display), (!$is_confirmed).then_some(true));
        tracing::info!(user, host, unconfirmed, $($rest)*)
    }};
}
pub(crate) use audit;
