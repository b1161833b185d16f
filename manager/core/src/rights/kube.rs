//! Names of Kubernetes' objects in refusals and in the audit log.

use skep_proto::kube::label_form;
use skep_proto::v1::FileSpec;

/// Returns the name of a secret or config for messages. For one that stands for a Kubernetes object, it
/// has the object's kind, namespace and name, such as `Secret shop/key`.
pub(super) fn display_name(file: &FileSpec) -> String {
    let Some(key) = label_form::kube_key_from_labels(&file.labels) else {
        return file.name.clone();
    };
    let name = match key.name {
        "" => file.name.as_str(),
        name => name,
    };
    match key.namespace {
        "" => format!("{} {name}", key.kind),
        namespace => format!("{} {namespace}/{name}", key.kind),
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::names::{KUBE_LABEL, KUBE_NAME_LABEL, KUBE_SPACE_LABEL, STACK_LABEL};
    use skep_proto::objects::Identified;
    use skep_proto::v1::write_request::Verb;
    use skep_proto::v1::*;

    use crate::rights::tests::rights;
    use crate::rights::{AuditedRead, WriteAction};
    use crate::testing::{Swarm, container, create};

    fn file(kind: &str, space: &str, name: &str) -> FileSpec {
        let label = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        FileSpec {
            name: "kubernetes.5f".to_owned(),
            labels: [
                label(KUBE_LABEL, kind),
                label(KUBE_SPACE_LABEL, space),
                label(KUBE_NAME_LABEL, name),
            ]
            .into(),
            data: b"{}".to_vec(),
            ..FileSpec::default()
        }
    }

    fn write(spec: FileSpec) -> Verb {
        Verb::CreateFile(CreateFile {
            kind: Kind::Config.into(),
            spec: Some(spec),
        })
    }

    fn config(spec: FileSpec) -> Object {
        Object::from(Config {
            spec: Some(spec),
            ..Config::default()
        })
    }

    #[test]
    fn objects_are_scoped_by_namespace_and_name() {
        let swarm = Swarm::founded();
        let may = |stack: &str, prefix: &str, spec: FileSpec| {
            let all = |name| [name].into_iter().filter(|name: &&str| !name.is_empty());
            let (stacks, prefixes): (Vec<_>, Vec<_>) =
                (all(stack).collect(), all(prefix).collect());
            let deployer = rights(ContextRole::Deployer, &stacks, &prefixes);
            deployer.check_write(&swarm.world, &write(spec)).is_ok()
        };
        for (spec, [stack, prefix, other_prefix]) in [
            (file("Service", "shop", "web"), [true, true, false]),
            (file("Service", "bank", "web"), [false; 3]),
            (file("Service", "default", "tmp-1"), [false, false, true]),
            (file("Namespace", "", "shop"), [true, true, false]),
            (file("ClusterRole", "", "shop"), [false; 3]),
            // As earlier versions stored them.
            (file("Service", "shop", ""), [true, true, false]),
        ] {
            let allowed = [
                may("shop", "", spec.clone()),
                may("", "shop_", spec.clone()),
                may("", "tmp-", spec.clone()),
            ];
            assert_eq!(allowed, [stack, prefix, other_prefix], "{spec:?}");
        }
        let mut of_another = file("Service", "shop", "web");
        let label = (STACK_LABEL.to_owned(), "bank".to_owned());
        of_another.labels.extend([label]);
        assert!(!may("shop", "", of_another));
        // Only configs hold objects: the labels of a service say nothing.
        let mut service = container(|_| ());
        service.labels = file("Service", "shop", "web").labels;
        let deployer = rights(ContextRole::Deployer, &["shop"], &[]);
        assert!(
            deployer
                .check_write(&swarm.world, &create(service))
                .is_err()
        );
    }

    #[test]
    fn secrets_are_readable_by_those_who_may_use_them() {
        let roles = [
            ContextRole::Viewer,
            ContextRole::Deployer,
            ContextRole::Operator,
            ContextRole::Administrator,
        ];
        let readers = |spec: FileSpec| {
            let object = config(spec);
            roles.map(|role| rights(role, &["shop"], &[]).check_read(&object).is_ok())
        };
        let secret = |space| file("Secret", space, "key");
        assert_eq!(readers(secret("shop")), [false, true, true, true]);
        assert_eq!(readers(secret("bank")), [false, false, true, true]);
        assert_eq!(readers(file("ConfigMap", "bank", "page")), [true; 4]);
        let refused = |role| rights(role, &["shop"], &[]).check_read(&config(secret("bank")));
        assert_eq!(
            refused(ContextRole::Deployer).unwrap_err().message,
            "Secret bank/key is not in the scope of this context: stack shop"
        );
        assert_eq!(
            refused(ContextRole::Viewer).unwrap_err().message,
            "the role viewer does not allow reading secrets"
        );
    }

    #[test]
    fn deployer_cannot_mount_foreign_secret_as_config() {
        let mut swarm = Swarm::founded();
        for (name, spec) in [
            ("kubernetes.a", file("Secret", "bank", "key")),
            ("kubernetes.b", file("Secret", "shop", "key")),
            ("kubernetes.c", file("ConfigMap", "bank", "page")),
        ] {
            let name = name.to_owned();
            swarm.ok(write(FileSpec { name, ..spec }));
        }
        let deployer = rights(ContextRole::Deployer, &["shop"], &[]);
        let may = |id: &str, name: &str| {
            let mut spec = container(|container| {
                container.configs.push(FileReference {
                    id: id.to_owned(),
                    name: name.to_owned(),
                    target: "/file".to_owned(),
                    ..FileReference::default()
                });
            });
            spec.name = "shop_web".to_owned();
            let label = (STACK_LABEL.to_owned(), "shop".to_owned());
            spec.labels.extend([label]);
            deployer.check_write(&swarm.world, &create(spec))
        };
        for (name, allowed) in [
            ("kubernetes.a", false),
            ("kubernetes.b", true),
            ("kubernetes.c", true),
            ("missing", true),
        ] {
            assert_eq!(may("", name).is_ok(), allowed, "{name}");
            if let Some(config) = swarm.world.config_or_kube_object_by_name(name) {
                assert_eq!(may(config.id(), "").is_ok(), allowed, "{name} by its id");
            }
        }
        assert_eq!(
            may("", "kubernetes.a").unwrap_err().message,
            "Secret bank/key is not in the scope of this context: stack shop"
        );
    }

    #[test]
    fn audit_log_uses_kubernetes_object_names() {
        let swarm = Swarm::founded();
        let deed = |spec| WriteAction::from_verb(&swarm.world, &write(spec));
        let made = deed(file("Secret", "shop", "key"));
        assert_eq!(
            (made.action, &*made.object),
            ("config create", "Secret shop/key")
        );
        assert_eq!(deed(file("Namespace", "", "shop")).object, "Namespace shop");
        assert_eq!(
            deed(file("Role", "shop", "")).object,
            "Role shop/kubernetes.5f"
        );

        let read = |object: Object| {
            let told = AuditedRead::from_object(&object)?;
            Some(format!("{} {} {}", told.action, told.object, told.detail))
        };
        let secret = config(file("Secret", "shop", "key"));
        assert_eq!(read(secret).unwrap(), "secret inspect Secret shop/key ");
        assert_eq!(read(config(file("ConfigMap", "shop", "page"))), None);
        let service = |spec| {
            read(Object::from(Service {
                spec: Some(spec),
                ..Service::default()
            }))
        };
        let mut spec = container(|container| {
            container.secrets = ["key", "cert", "key"]
                .map(|name| FileReference {
                    name: name.to_owned(),
                    ..FileReference::default()
                })
                .into();
        });
        spec.name = "web".to_owned();
        assert_eq!(service(spec).unwrap(), "service inspect web uses cert, key");
        assert_eq!(service(container(|_| ())), None);
    }
}
