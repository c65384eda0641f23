//! Describes the nodes and their disks.

use super::Caller;
use crate::protocol::codes;
use crate::protocol::messages::*;

// TEMPORARY
pub async fn describe(_: &Caller<'_>, _: DescribeClusterRequest) -> DescribeClusterResponse {
    DescribeClusterResponse { error_code: codes::UNSUPPORTED_VERSION, ..Default::default() }
}

// TEMPORARY
pub async fn describe_log_dirs(_: &Caller<'_>, _: DescribeLogDirsRequest) -> DescribeLogDirsResponse {
    DescribeLogDirsResponse { error_code: codes::UNSUPPORTED_VERSION, ..Default::default() }
}
