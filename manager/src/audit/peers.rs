//! Reads the audit logs of the other managers.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use skep_core::resolve::node_name;
use skep_core::state::World;
use skep_proto::objects::Identified;
use skep_proto::v1::{AuditRequest, Node};
use skep_proto::{Error, Result};

use super::{AuditLog, AuditRecordFilter, AuditRecordStream, merge};
use crate::seam::{dial_manager, new_forwarded_request};

/// Timeout for a manager to begin its answer.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(3);

impl AuditLog {
    /// Streams the records of all managers in `world`, of which `own` is this one. A manager that
    /// does not answer is reported.
    pub async fn merged_records(
        &self,
        world: &World,
        own: &str,
        request: &AuditRequest,
    ) -> Result<AuditRecordStream> {
        let filter = AuditRecordFilter::new(&request.filters)?;
        let others = world.managers().filter(|node| node.id() != own);
        let others = others.map(|node| async move {
            let answer =
                tokio::time::timeout(BEGIN_TIMEOUT, self.fetch_peer_records(node, request)).await;
            let answer = answer.unwrap_or_else(|_| {
                Err(Error::timeout(
                    "timed out requesting the manager's audit log",
                ))
            });
            let failed = |error| stream::iter([Err(error)]).boxed();
            (node_name(node).to_owned(), answer.unwrap_or_else(failed))
        });
        let mut logs = join_all(others).await;
        let records = self.records(request.since_ns, request.follow, filter);
        let name = world.node(own).map_or(own, |node| node_name(node));
        logs.push((name.to_owned(), records));
        Ok(merge(logs))
    }

    async fn fetch_peer_records(
        &self,
        node: &Node,
        request: &AuditRequest,
    ) -> Result<AuditRecordStream> {
        let manager = node.manager.as_ref();
        let addr = manager.map_or("", |manager| manager.addr.as_str());
        let mut client = dial_manager(addr, &self.0.credentials).await?;
        let request = new_forwarded_request(request.clone());
        let records = client.audit(request).await?.into_inner();
        Ok(records.map(|part| part.map_err(Error::from)).boxed())
    }
}
