//! The web page.

use std::path::Path;
use std::sync::Arc;

use stonelog_cluster::Node;

use crate::broker::Broker;
use crate::security::rights::Rights;

/// A request for `/` or `/page/NAME`, from a client that has logged in.
pub struct Visit<'a> {
    pub path: &'a str,
    pub query: &'a str,
    /// The error says why the node is not ready.
    pub broker: Result<Arc<Broker>, String>,
    pub node: Option<Arc<Node>>,
    pub data: &'a Path,
    pub listener: &'a str,
    pub rights: &'a Rights,
}

pub struct Response {
    pub status: &'static str,
    pub content_type: &'static str,
    pub body: String,
}

/// `None` if the page has no such path.
pub async fn answer(_visit: Visit<'_>) -> Option<Response> {
    None
}
