//! Asks whether the caller may do something, without doing it, and how much of its quotas a stack uses.

use skep_proto::grants::{Quota, StackOwned, grant_name};
use skep_proto::names::{KUBE_DEFAULT_SPACE, STACK_LABEL};
use skep_proto::v1::check_rights_request::Deed;
use skep_proto::v1::reach::What;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{CheckRightsRequest, Reach, WriteRequest};
use skep_proto::{Error, Result};

use super::{Client, filter_term};

impl Client {
    /// Returns why the caller's role or scope does not allow a write; `None` if they do.
    pub async fn write_denial_reason(&self, verb: Verb) -> Result<Option<Error>> {
        let write = WriteRequest {
            verb: Some(verb),
            ..WriteRequest::default()
        };
        self.fetch_denial_reason(Deed::Write(write), false).await
    }

    /// Returns why the caller's role does not allow a way into containers; `None` if it does.
    pub async fn container_access_denial_reason(&self, what: What) -> Result<Option<Error>> {
        let reach = Reach {
            what: Some(what),
            ..Reach::default()
        };
        self.fetch_denial_reason(Deed::Reach(reach), false).await
    }

    /// Refuses a way into a container that the caller is about to take, as
    /// [`Self::open_container_stream`] would. The audit log shows the refusal.
    pub async fn check_container_access(&self, reference: &str, what: What) -> Result<()> {
        let reach = Reach {
            reference: reference.to_owned(),
            what: Some(what),
            ..Reach::default()
        };
        let refused = self.fetch_denial_reason(Deed::Reach(reach), true).await?;
        refused.map_or(Ok(()), Err)
    }

    /// Returns how much a stack uses of each quota, in the order of [`Quota::ALL`].
    pub async fn quota_usage(&self, stack: &str) -> Result<Vec<i64>> {
        let filter = (stack != KUBE_DEFAULT_SPACE)
            .then(|| filter_term("label", &format!("{STACK_LABEL}={stack}")));
        let mut services = self.services(filter.into_iter().collect()).await?;
        services.retain(|service| grant_name(service.owner_stack()) == stack);
        let nodes = if services.iter().any(|service| service.is_global()) {
            self.nodes(Vec::new()).await?.len()
        } else {
            0
        };
        Ok(Quota::ALL
            .map(|quota| quota.total_usage(&services, nodes))
            .into())
    }

    async fn fetch_denial_reason(&self, deed: Deed, begins: bool) -> Result<Option<Error>> {
        let asked = CheckRightsRequest {
            deed: Some(deed),
            begins,
        };
        let answer = call!(self, check_rights, asked.clone());
        Ok(answer.await?.refused)
    }
}
