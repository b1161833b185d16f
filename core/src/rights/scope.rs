//! Scope of a deployer: objects of certain stacks, and objects with certain names.

use std::collections::BTreeMap;

use skep_proto::names::{STACK_LABEL, Words};
use skep_proto::objects::Filed;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{FileSpec, Kind, Mount, MountType, ServiceSpec};
use skep_proto::{Code, Error, Result};

use super::kube::{self, KubeObject};
use super::{Rights, host};
use crate::resolve;
use crate::state::World;

type Labels = BTreeMap<String, String>;

/// Refuses a write to an object outside the scope, and one that would take an object out of it.
pub(super) fn check(rights: &Rights, world: &World, verb: &Verb) -> Result<()> {
    let service = |reference: &str| {
        let found = resolve::service(world, reference)?;
        let spec = found.spec.as_ref();
        rights.holds("service", found.name(), spec.map(|spec| &spec.labels))
    };
    match verb {
        Verb::CreateService(verb) => match &verb.spec {
            Some(spec) => rights.may_run(world, spec),
            None => Ok(()),
        },
        Verb::UpdateService(verb) => {
            service(&verb.service)?;
            match &verb.spec {
                Some(spec) if !verb.rollback => rights.may_run(world, spec),
                _ => Ok(()),
            }
        }
        Verb::ScaleService(verb) => service(&verb.service),
        Verb::RemoveService(verb) => service(&verb.service),
        Verb::SteerUpdate(verb) => service(&verb.service),
        Verb::RunService(verb) => service(&verb.service),
        Verb::RestartService(verb) => service(&verb.service),
        Verb::ReplaceTask(verb) => service(&resolve::task(world, &verb.task)?.service_id),
        Verb::SetStopped(verb) => service(&verb.service),
        Verb::RebalanceService(verb) => service(&verb.service),
        Verb::CreateFile(verb) => match &verb.spec {
            Some(spec) => rights.holds_spec(verb.kind(), spec),
            None => Ok(()),
        },
        Verb::UpdateFile(verb) => {
            let now = rights.holds_reference(world, verb.kind(), &verb.reference)?;
            match &verb.spec {
                // A file keeps its name.
                Some(spec) => rights.holds_spec(
                    verb.kind(),
                    &FileSpec {
                        name: now.name.clone(),
                        labels: spec.labels.clone(),
                        ..FileSpec::default()
                    },
                ),
                None => Ok(()),
            }
        }
        Verb::RemoveFile(verb) => rights
            .holds_reference(world, verb.kind(), &verb.reference)
            .map(|_| ()),
        Verb::CreateNetwork(verb) => match &verb.spec {
            Some(spec) if spec.ingress => Err(Error::permission(
                "the network of all published ports is not in the scope of a deployer",
            )
            .on(format!("network {}", spec.name))),
            // Clients create the network of their services if it is missing. This one is not: the write
            // says so, and changes nothing.
            Some(spec) if world.network_named(&spec.name).is_some() => Ok(()),
            Some(spec) => rights.holds("network", &spec.name, Some(&spec.labels)),
            None => Ok(()),
        },
        Verb::RemoveNetwork(verb) => {
            let found = resolve::network(world, &verb.network)?;
            let spec = found.spec.as_ref();
            rights.holds("network", found.name(), spec.map(|spec| &spec.labels))
        }
        Verb::ChangeVolume(verb) => rights.holds_volume(world, &verb.name),
        // The role of a deployer does not allow any other.
        _ => Err(Error::permission("this is not for deployers")),
    }
}

impl Rights {
    /// Refuses an object that is not in the scope.
    pub(super) fn holds(&self, kind: &str, name: &str, labels: Option<&Labels>) -> Result<()> {
        let stack = labels.and_then(|labels| labels.get(STACK_LABEL));
        if stack.is_some_and(|stack| self.stacks.contains(stack)) || self.holds_name(name) {
            return Ok(());
        }
        Err(self.outside(&format!("{kind} {name}")))
    }

    /// Refuses a config that is not in the scope. One that holds an object of Kubernetes' API belongs
    /// to the stack that is the object's namespace.
    pub(super) fn holds_file(&self, config: &FileSpec) -> Result<()> {
        let Some(object) = KubeObject::of(&config.labels) else {
            return self.holds(Kind::Config.word(), &config.name, Some(&config.labels));
        };
        let is_held = |stack: &str| self.stacks.iter().any(|own| own == stack);
        let of_others = config.labels.get(STACK_LABEL);
        if of_others.is_none_or(|stack| is_held(stack))
            && (object.stack().is_some_and(is_held) || self.holds_name(&object.full_name()))
        {
            return Ok(());
        }
        Err(self.outside(&kube::name_of(config)))
    }

    fn holds_spec(&self, kind: Kind, spec: &FileSpec) -> Result<()> {
        match kind {
            Kind::Config => self.holds_file(spec),
            _ => self.holds(kind.word(), &spec.name, Some(&spec.labels)),
        }
    }

    fn outside(&self, object: &str) -> Error {
        let scope = self.scope();
        Error::permission(format!(
            "{object} is not in the scope of this context: {scope}"
        ))
        .on(object)
        .hint(
            "an administrator can create a context with more: skep context create NAME --role \
             deployer --stack STACK --prefix PREFIX",
        )
    }

    fn holds_name(&self, name: &str) -> bool {
        self.prefixes.iter().any(|prefix| name.starts_with(prefix))
    }

    /// Describes the scope: `stack shop, names that begin with tmp_`.
    fn scope(&self) -> String {
        let stacks = self.stacks.iter().map(|stack| format!("stack {stack}"));
        let prefixes = self.prefixes.iter();
        let prefixes = prefixes.map(|prefix| format!("names that begin with {prefix}"));
        stacks.chain(prefixes).collect::<Vec<_>>().join(", ")
    }

    /// Refuses a secret or config that is not in the scope. Returns its spec.
    fn holds_reference<'a>(
        &self,
        world: &'a World,
        kind: Kind,
        reference: &str,
    ) -> Result<&'a FileSpec> {
        let spec = match kind {
            Kind::Secret => resolve::secret(world, reference)?.file(),
            _ => resolve::config(world, reference)?.file(),
        };
        self.holds_spec(kind, spec)?;
        Ok(spec)
    }

    /// Refuses a service outside the scope, and one whose tasks could reach beyond it: through the
    /// host, or with the secrets and volumes of others.
    fn may_run(&self, world: &World, spec: &ServiceSpec) -> Result<()> {
        self.holds("service", &spec.name, Some(&spec.labels))?;
        let about = |error: Error| match error.object.is_empty() {
            true => error.on(format!("service {}", spec.name)),
            false => error,
        };
        if let Some(access) = host::access(spec) {
            return Err(about(
                Error::permission(format!(
                    "a deployer's services have no access to hosts, and this one {access}"
                ))
                .hint("the role operator allows it"),
            ));
        }
        for secret in spec.containers().flat_map(|container| &container.secrets) {
            self.may_use(world, &secret.id)?;
            self.may_use(world, &secret.name)?;
        }
        for config in spec.containers().flat_map(|container| &container.configs) {
            self.may_show(world, &config.id)?;
            self.may_show(world, &config.name)?;
        }
        let scaling = spec.scaling.as_ref();
        if let Some(measure) = scaling.and_then(|scaling| scaling.prometheus.as_ref()) {
            self.may_use(world, &measure.secret)?;
        }
        for mount in spec.containers().flat_map(|container| &container.mounts) {
            self.may_mount(world, mount).map_err(about)?;
        }
        Ok(())
    }

    /// Refuses to give a service a secret outside the scope, since its tasks could show the content.
    fn may_use(&self, world: &World, secret: &str) -> Result<()> {
        match self.holds_reference(world, Kind::Secret, secret) {
            // No secret is meant, or the write itself reports that it does not exist.
            Err(error) if error.code() != Code::Permission => Ok(()),
            held => held.map(|_| ()),
        }
    }

    /// Refuses to give a service a Secret of Kubernetes outside the scope. It is stored as a config.
    fn may_show(&self, world: &World, config: &str) -> Result<()> {
        // The write itself reports a config that does not exist.
        let Ok(found) = resolve::config(world, config) else {
            return Ok(());
        };
        let file = found.file();
        match KubeObject::of(&file.labels).is_some_and(KubeObject::is_secret) {
            true => self.holds_file(file),
            false => Ok(()),
        }
    }

    fn may_mount(&self, world: &World, mount: &Mount) -> Result<()> {
        if mount.r#type() != MountType::Volume || mount.source.is_empty() {
            return Ok(());
        }
        self.holds_volume(world, &mount.source)
    }

    /// Refuses a volume outside the scope. Its name alone does not tell, because `shop_eu_data` may
    /// belong to the stack `shop` or to `shop_eu`.
    fn holds_volume(&self, world: &World, source: &str) -> Result<()> {
        let is_named_after = |stack: &String| {
            let rest = source.strip_prefix(stack.as_str());
            rest.is_some_and(|rest| rest.starts_with('_'))
        };
        // With placeholders, the source can name any volume that begins like it.
        let owners: Vec<&String> = match source.split_once("{{") {
            Some((start, _)) => {
                let possible = world.volumes().filter(|v| v.name.starts_with(start));
                possible.map(|volume| &volume.stack).collect()
            }
            None => world.volume(source).map(|v| &v.stack).into_iter().collect(),
        };
        // A stack that only mounts the volume of another one does not take it from that one.
        let is_foreign = |owner: &&String| is_named_after(owner) && !self.stacks.contains(owner);
        if (self.stacks.iter().any(is_named_after) && !owners.iter().any(is_foreign))
            || self.holds_name(source)
        {
            return Ok(());
        }
        let scope = self.scope();
        Err(Error::permission(format!(
            "volume {source} is not in the scope of this context: {scope}"
        ))
        .hint("name it after the stack, as `skep stack deploy` does, or use another context"))
    }
}
