//! Finds the actions to offer: those that the managers would accept from this caller now.

use serde::Deserialize;
use serde_json::{Value, json};
use skep_client::Client;
use skep_proto::v1::reach::What;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{ExecCommand, RevokeContext};
use skep_proto::{Error, Result};

use super::calls::{RequestedChange, build_write_request};

/// Maximum changes in one request.
const CHANGES_MAX: usize = 16;

/// Changes that the page would like to offer.
#[derive(Debug, Deserialize)]
pub(super) struct PermissionCheckRequest {
    changes: Vec<RequestedChange>,
}

/// Returns for each change whether it would be accepted if it were the only one.
pub(super) async fn check_changes_allowed(
    client: &Client,
    request: PermissionCheckRequest,
) -> Result<Value> {
    if request.changes.len() > CHANGES_MAX {
        let message = format!("must have at most {CHANGES_MAX} items");
        return Err(Error::invalid("changes", message));
    }
    let checks = request.changes.into_iter().map(|change| async move {
        let verb = build_write_request(client, change).await?;
        // Rights come first, because a viewer's dry run would be a refusal in the audit log.
        let is_allowed = client.write_denial_reason(verb.clone()).await?.is_none();
        Ok::<_, Error>(is_allowed && client.validate_writes(vec![verb]).await?.is_empty())
    });
    Ok(json!(futures_util::future::try_join_all(checks).await?))
}

/// Returns whether the caller may open shells, and whether it is an administrator, as the audit log
/// and drills require.
pub(super) async fn fetch_permissions(client: &Client) -> Result<Value> {
    let shell = client.container_access_denial_reason(What::Exec(ExecCommand::default()));
    let shell = shell.await?.is_none();
    let administer = client.write_denial_reason(Verb::RevokeContext(RevokeContext::default()));
    Ok(json!({ "shell": shell, "administer": administer.await?.is_none() }))
}
