//! Deletes objects.

use serde_json::{Value, json};
use skep_client::filter_term;
use skep_proto::names::STACK_LABEL;
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{EndpointSpec, PortMode, RemoveNetwork, ReplaceTask};
use skep_proto::{Code, Result};

use super::super::claims::CLAIM;
use super::super::request::{ApiRequest, RequestTarget, check_option_values};
use super::super::response::{ApiResult, add_warnings, json_response, to_object_api_error};
use super::super::router::Router;
use super::super::stored::{self, StoredObject};
use super::super::{names, quota};
use super::draft::is_version_outdated;
use super::{
    BackingObject, ExistingObject, Writer, find_existing_object, managed_by_workload_error,
};
use crate::failure::StatusError;
use crate::{str_at, strict};

pub(super) async fn handle_delete(
    router: &Router,
    call: &ApiRequest,
    target: &RequestTarget,
) -> ApiResult {
    let options = call.body_object()?;
    if !options.is_null() {
        strict::find_unknown_fields("DeleteOptions", &options).map_err(|why| {
            StatusError::bad_request(format!(
                "the body cannot be handled as DeleteOptions: {why}"
            ))
        })?;
    }
    let now = find_existing_object(router, target).await?;
    let now = now.ok_or_else(|| target.not_found_error())?;
    check_preconditions(target, &options, &now)?;
    let mut uid = str_at(&now.shown, "/metadata/uid");
    let policies = [
        str_at(&options, "/propagationPolicy"),
        call.query_param("propagationPolicy"),
    ];
    if policies.contains(&"Orphan") && matches!(now.source, BackingObject::Service(_)) {
        let why = "a workload's tasks cannot be orphaned: they are always deleted with it";
        return Err(target.invalid_field_error("propagationPolicy", why));
    }
    let given = policies.into_iter().filter(|policy| !policy.is_empty());
    let known = ["Foreground", "Background", "Orphan"];
    check_option_values("propagationPolicy", given, &known)?;
    let is_dry_run = call.is_dry_run_in_query_or_body(&options)?;
    let (client, mut warnings) = (router.client(), Vec::new());
    let mut writer = Writer {
        client,
        target,
        is_dry_run,
        warnings: &mut warnings,
    };
    let deleted = match (target.kind.kind, &now.source) {
        _ if is_dry_run => Ok(()),
        ("Namespace", _) if target.name == names::DEFAULT => {
            let message = "namespaces \"default\" is forbidden: this namespace may not be deleted";
            return Err(StatusError::new(403, "Forbidden", message));
        }
        ("Namespace", _) => Box::pin(writer.delete_namespace(&target.name)).await,
        (CLAIM, source) => {
            if matches!(source, BackingObject::Derived) {
                // Its StatefulSet may bring it back with the same uid, and clients would keep waiting.
                uid = "";
            }
            Box::pin(writer.delete_claim()).await
        }
        (_, BackingObject::Service(service)) => Box::pin(writer.remove_workload(service)).await,
        (_, BackingObject::Stored(object)) => writer.remove_related_object(object).await,
        ("Service", BackingObject::Derived) => writer.unpublish_ports().await,
        ("Pod", BackingObject::Derived) => {
            writer.warnings.extend(grace_period_warning(&options));
            let task = uid.to_owned();
            let verb = Verb::ReplaceTask(ReplaceTask { task });
            client.write(verb).await.map(drop)
        }
        // Kubernetes makes it again at once, with another uid: clients wait until this one is gone.
        ("ServiceAccount", BackingObject::Derived) => {
            uid = "";
            Ok(())
        }
        _ => return Err(managed_by_workload_error(target)),
    };
    deleted.map_err(|error| to_object_api_error(error, target))?;
    let status = json!({
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Success",
        "details": {
            "name": target.name,
            "group": target.kind.group,
            "kind": target.kind.plural,
            "uid": uid,
        },
    });
    Ok(add_warnings(json_response(200, &status), &warnings))
}

/// Refuses to delete an object that is not the one that the client has seen.
fn check_preconditions(
    target: &RequestTarget,
    options: &Value,
    now: &ExistingObject,
) -> Result<(), StatusError> {
    let refused = |what: &str, wanted: &str, found: &str| {
        let why = format!("{what} in precondition: {wanted}, {what} in object meta: {found}");
        StatusError::precondition_failed(target.kind, &target.name, &why)
    };
    let wanted = |name: &str| str_at(options, &format!("/preconditions/{name}"));
    let found = |name: &str| str_at(&now.shown, &format!("/metadata/{name}"));
    let (uid, version) = (wanted("uid"), wanted("resourceVersion"));
    if !["", found("uid")].contains(&uid) {
        return Err(refused("UID", uid, found("uid")));
    }
    let newest = match now.version {
        // Nobody wrote it: only what is shown has a version.
        0 => found("resourceVersion").parse().unwrap_or_default(),
        newest => newest,
    };
    if is_version_outdated(target, version, newest)? {
        let found = found("resourceVersion");
        return Err(refused("ResourceVersion", version, found));
    }
    Ok(())
}

/// Returns a warning if the client wants another grace period than the pod's own.
fn grace_period_warning(options: &Value) -> Option<String> {
    let wanted = options.get("gracePeriodSeconds")?.as_u64()?;
    Some(format!(
        "the grace period of {wanted} s is ignored: the pod uses terminationGracePeriodSeconds \
         from its template"
    ))
}

impl Writer<'_> {
    /// Removes a stored object, after its effect on the services.
    async fn remove_related_object(&mut self, object: &StoredObject) -> Result<()> {
        let old = Some(&object.record.object);
        self.update_affected_services(old, None).await?;
        stored::remove_object(self.client, object).await
    }

    /// Withdraws the published ports that are shown as a Service.
    async fn unpublish_ports(&mut self) -> Result<()> {
        let name = names::service_name(&self.target.space, &self.target.name);
        let service = self.client.service(&name).await?;
        let mut spec = service.spec.clone().unwrap_or_default();
        if let Some(EndpointSpec { ports, .. }) = &mut spec.endpoint {
            ports.retain(|port| port.mode() != PortMode::Ingress);
        }
        self.apply_service_spec(spec, Some(&service)).await?;
        // These are about the workload, and not about its Service.
        self.warnings.clear();
        Ok(())
    }

    /// Removes a namespace with everything in it.
    async fn delete_namespace(&mut self, space: &str) -> Result<()> {
        let client = self.client;
        self.delete_namespace_claims(space).await?;
        let mut objects = stored::list_objects(client, None, Some(space)).await?;
        objects.extend(stored::get_object(client, "Namespace", "", space).await?);
        for object in objects {
            let old = &object.record.object;
            if str_at(old, "/kind") == quota::KIND {
                let old = Some(old);
                let synced = Box::pin(quota::sync_quota_to_grant(client, space, old, None, false));
                match synced.await {
                    // A deployer does not get rid of its quota this way.
                    Err(error) if error.code() == Code::Permission => continue,
                    done => drop(done?),
                }
            }
            stored::remove_object(client, &object).await?;
        }
        let of_stack = filter_term("label", &format!("{STACK_LABEL}={space}"));
        for network in client.networks(vec![of_stack]).await? {
            let verb = RemoveNetwork {
                network: network.id().to_owned(),
            };
            match client.write(Verb::RemoveNetwork(verb)).await {
                // Removed at the same time, or used by a service of another stack.
                Err(error) if [Code::NotFound, Code::Precondition].contains(&error.code()) => {}
                done => drop(done?),
            }
        }
        Ok(())
    }
}
