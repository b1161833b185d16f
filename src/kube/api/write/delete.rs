//! Deletes objects.

use std::sync::Arc;

use serde_json::{Value, json};
use skep_proto::names::STACK_LABEL;
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{PortMode, RemoveNetwork, RemoveService, ReplaceTask, Service};
use skep_proto::{Code, Error, Result};
use skep_client::{Client, term};

use crate::failure::Failure;
use crate::{strict, text};
use super::super::answer::{Outcome, failure, json as answered};
use super::super::claims::CLAIM;
use super::super::convert::written;
use super::super::request::{Call, Target, supported};
use super::super::router::Router;
use super::super::view::Workload;
use super::super::{kept, names, quota, state};
use super::draft::is_outdated;
use super::{Current, Source, around, claim, find, is_derived, workload};

pub(super) async fn delete(
    router: &Router,
    call: &Call,
    about: &Target,
    warnings: &mut Vec<String>,
) -> Outcome {
    let options = call.object()?;
    if !options.is_null() {
        strict::check("DeleteOptions", &options).map_err(|why| {
            Failure::bad(format!(
                "the body cannot be handled as DeleteOptions: {why}"
            ))
        })?;
    }
    let now = find(router, about).await?;
    let now = now.ok_or_else(|| Failure::not_found(about.kind, &about.name))?;
    check(about, &options, &now)?;
    let mut uid = text(&now.shown, "/metadata/uid");
    let policies = [
        text(&options, "/propagationPolicy"),
        call.get("propagationPolicy"),
    ];
    if policies.contains(&"Orphan") && matches!(now.source, Source::Service(_)) {
        let why = "its tasks cannot be orphaned: they are deleted with it";
        return Err(Failure::invalid(
            about.kind,
            &about.name,
            "propagationPolicy",
            why,
        ));
    }
    let given = policies.into_iter().filter(|policy| !policy.is_empty());
    let known = ["Foreground", "Background", "Orphan"];
    supported("propagationPolicy", given, &known)?;
    let is_dry = call.is_dry_by(&options)?;
    let fail = |error: Error| failure(error, about);
    let client = router.client();
    match (about.kind.kind, &now.source) {
        _ if is_dry => {}
        ("Namespace", _) => Box::pin(namespace(client, about, warnings)).await?,
        (CLAIM, source) => {
            let deleted =
                Box::pin(claim::delete(client, &about.space, &about.name, warnings)).await;
            deleted.map_err(fail)?;
            if matches!(source, Source::Derived) {
                // Its StatefulSet may bring it back with the same uid, and clients would keep waiting.
                uid = "";
            }
        }
        (_, Source::Service(service)) => {
            let workload = Workload::of(service);
            let removal = Box::pin(remove(client, service));
            let removed = Box::pin(claim::release(client, &workload, removal, warnings));
            removed.await.map_err(fail)?;
        }
        (_, Source::Kept(object)) => {
            let old = Some(&object.record.object);
            around::follow(client, &about.space, old, None, false, warnings)
                .await
                .map_err(fail)?;
            kept::remove(client, object).await.map_err(fail)?;
        }
        ("Service", Source::Derived) => close(client, about).await.map_err(fail)?,
        ("Pod", Source::Derived) => {
            warnings.extend(grace(&options));
            let task = uid.to_owned();
            let verb = Verb::ReplaceTask(ReplaceTask { task });
            client.write(verb).await.map_err(fail)?;
        }
        // Kubernetes makes it again at once, with another uid: clients wait until this one is gone.
        ("ServiceAccount", Source::Derived) => uid = "",
        _ => return Err(is_derived(about)),
    }
    Ok(answered(
        200,
        &json!({
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Success",
            "details": {
                "name": about.name,
                "group": about.kind.group,
                "kind": about.kind.plural,
                "uid": uid,
            },
        }),
    ))
}

/// Refuses to delete an object that is not the one that the client has seen.
fn check(about: &Target, options: &Value, now: &Current) -> Result<(), Failure> {
    let refused = |what: &str, wanted: &str, found: &str| {
        let why = format!("{what} in precondition: {wanted}, {what} in object meta: {found}");
        Err(Failure::precondition(about.kind, &about.name, &why))
    };
    let wanted = |name: &str| text(options, &format!("/preconditions/{name}"));
    let found = |name: &str| text(&now.shown, &format!("/metadata/{name}"));
    let (uid, version) = (wanted("uid"), wanted("resourceVersion"));
    if !["", found("uid")].contains(&uid) {
        return refused("UID", uid, found("uid"));
    }
    let newest = match now.version {
        // Nobody wrote it: only what is shown has a version.
        0 => found("resourceVersion").parse().unwrap_or_default(),
        newest => newest,
    };
    if is_outdated(about, version, newest)? {
        return refused("ResourceVersion", version, found("resourceVersion"));
    }
    Ok(())
}

/// Returns a warning if the client wants another grace period than the pod's own.
fn grace(options: &Value) -> Option<String> {
    let wanted = options.get("gracePeriodSeconds")?.as_u64()?;
    Some(format!(
        "the grace period of {wanted} s is ignored: the pod uses terminationGracePeriodSeconds \
         from its template"
    ))
}

async fn remove(client: &Arc<Client>, service: &Service) -> Result<()> {
    let workload = Workload::of(service);
    let verb = RemoveService {
        service: service.id().to_owned(),
    };
    client.write(Verb::RemoveService(verb)).await?;
    workload::clean_up(client, workload.space, &written(&workload)).await;
    Ok(())
}

/// Withdraws the published ports that are shown as a Service.
async fn close(client: &Arc<Client>, about: &Target) -> Result<()> {
    let service = client
        .service(&names::service(&about.space, &about.name))
        .await?;
    let mut spec = service.spec.clone().unwrap_or_default();
    if let Some(endpoint) = &mut spec.endpoint {
        endpoint
            .ports
            .retain(|port| port.mode() != PortMode::Ingress);
    }
    workload::apply(client, spec, Some(&service), false, &mut Vec::new()).await?;
    Ok(())
}

/// Removes a namespace with everything in it.
async fn namespace(
    client: &Arc<Client>,
    about: &Target,
    warnings: &mut Vec<String>,
) -> Result<(), Failure> {
    let space = about.name.as_str();
    if space == names::DEFAULT {
        let message = "namespaces \"default\" is forbidden: this namespace may not be deleted";
        return Err(Failure::new(403, "Forbidden", message));
    }
    let fail = |error: Error| failure(error, about);
    let workloads = async {
        for service in state::services(client, space).await? {
            remove(client, &service).await?;
        }
        Ok(())
    };
    let deleted = claim::delete_all(client, space, Box::pin(workloads), warnings).await;
    deleted.map_err(fail)?;
    let mut objects = kept::list(client, None, Some(space)).await.map_err(fail)?;
    let own = kept::one(client, "Namespace", "", space).await;
    objects.extend(own.map_err(fail)?);
    for object in objects {
        let old = &object.record.object;
        if text(old, "/kind") == quota::KIND {
            match Box::pin(quota::follow(client, space, Some(old), None, false)).await {
                // A deployer does not get rid of its quota this way.
                Err(error) if error.code() == Code::Permission => continue,
                done => drop(done.map_err(fail)?),
            }
        }
        kept::remove(client, &object).await.map_err(fail)?;
    }
    let label = format!("{STACK_LABEL}={space}");
    let networks = client
        .networks(vec![term("label", &label)])
        .await
        .map_err(fail)?;
    for network in networks {
        let verb = RemoveNetwork {
            network: network.id().to_owned(),
        };
        match client.write(Verb::RemoveNetwork(verb)).await {
            // Removed at the same time, or used by a service of another stack.
            Err(error) if [Code::NotFound, Code::Precondition].contains(&error.code()) => {}
            done => drop(done.map_err(fail)?),
        }
    }
    Ok(())
}
