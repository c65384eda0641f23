//! Answers the requests of clients. Each file has some related requests, and writes their answers.
//!
//! Invariant: an answer has exactly the fields of the request's version.

mod admin;
mod fetch;
mod groups;
mod metadata;
pub mod produce;

use crate::broker::{Broker, Share};
use crate::protocol::codec::{Writer, size};
use crate::protocol::codes::{self, Refusal, code_of};
use crate::protocol::requests::{API_VERSIONS, APIS, Header, Request};
use crate::registry::random_id;

/// An answer on its way to the client.
pub struct Reply {
    pub out: Writer,
    /// The memory of a large answer.
    pub share: Share,
}

impl Reply {
    pub fn to(header: &Header) -> Reply {
        let mut out = Writer::default();
        out.i32(0).i32(header.correlation);
        Reply { out, share: Share::default() }
    }

    /// The bytes, with their length in front.
    pub fn frame(&mut self) -> &[u8] {
        self.out.patch(0, size(self.out.0.len() - 4));
        &self.out.0
    }
}

/// The server ends the connection for this reason.
pub struct Hangup(pub String);

/// Answers any request but `Produce`. `host` is the client's address.
pub async fn answer(
    broker: &Broker,
    header: Header,
    request: Request,
    host: String,
) -> Result<Reply, Hangup> {
    let (mut reply, version) = (Reply::to(&header), header.version);
    let out = &mut reply.out;
    match request {
        Request::ApiVersions => api_versions(out, version),
        Request::Metadata { topics, may_create } => {
            // The request has no place for an error. Without a connection, the client asks another node.
            let answered = metadata::metadata(broker, out, version, topics, may_create).await;
            answered.map_err(|refusal| Hangup(refusal.message))?;
        }
        Request::FindCoordinator { is_transactional } => {
            metadata::coordinator(broker, out, version, is_transactional)
        }
        Request::Fetch(request) => reply.share = fetch::fetch(broker, out, version, request).await,
        Request::ListOffsets(topics) => fetch::list_offsets(broker, out, version, topics).await,
        Request::InitProducerId { is_transactional } => {
            // Among 2^63 ids, random ones need no coordination.
            let id = if is_transactional { Err(Refusal::no_transactions()) } else { random_id() };
            out.throttle(true)
                .i16(code_of(&id))
                .i64(*id.as_ref().unwrap_or(&-1))
                .i16(-i16::from(id.is_err()));
        }
        Request::Join(join) => {
            groups::joined(out, version, broker.groups.join(join, header.client, host).await)
        }
        Request::Sync(claim, assignments) => {
            groups::synced(out, version, broker.groups.sync(&claim, assignments).await)
        }
        Request::Heartbeat(claim) => groups::heartbeat(broker, out, version, &claim).await,
        Request::Leave { group, members } => groups::leave(broker, out, version, &group, members).await,
        Request::OffsetCommit(claim, topics) => {
            let codes = broker.groups.commit(&claim, topics).await;
            out.throttle(version >= 3).topics(codes, |out, (partition, code)| out.i32(partition).i16(code));
        }
        Request::OffsetFetch { group, topics } => groups::offsets(broker, out, version, &group, topics).await,
        Request::DescribeGroups(names) => groups::describe(broker, out, version, names).await,
        Request::ListGroups => groups::list(broker, out, version).await,
        Request::DeleteGroups(names) => groups::delete(broker, out, names).await,
        Request::CreateTopics { topics, is_trial } => {
            admin::create(broker, out, topics, false, is_trial).await
        }
        Request::CreatePartitions { topics, is_trial } => {
            admin::create(broker, out, topics, true, is_trial).await
        }
        Request::DeleteTopics(names) => admin::delete_topics(broker, out, names).await,
        Request::DeleteRecords(topics) => admin::delete_records(broker, out, topics).await,
        Request::DescribeConfigs(resources) => admin::describe_configs(broker, out, version, resources).await,
        Request::AlterConfigs { resources, is_incremental, is_trial } => {
            admin::alter_configs(broker, out, resources, is_incremental, is_trial).await;
        }
        Request::SaslHandshake(_) => _ = out.i16(codes::ILLEGAL_SASL_STATE).i32(0),
        Request::SaslAuthenticate(_) | Request::Produce(_) => {
            return Err(Hangup("the request is out of place".into()));
        }
    }
    Ok(reply)
}

/// A client that asks in an unknown version gets an error in version 0, and the list.
pub fn api_versions(out: &mut Writer, version: i16) {
    let is_known = APIS.iter().any(|api| api.0 == API_VERSIONS && (api.2..=api.3).contains(&version));
    out.i16(if is_known { codes::NONE } else { codes::UNSUPPORTED_VERSION });
    out.array(&APIS, |out, api| out.i16(api.0).i16(api.2).i16(api.3)).throttle(is_known && version >= 1);
}
