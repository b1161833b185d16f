//! Names in both worlds. A namespace is a stack: its services are called `NAMESPACE_name`. Services
//! without a stack are in the namespace `default`.

pub(super) use skep_proto::names::KUBE_DEFAULT_SPACE as DEFAULT;
use skep_proto::names::STACK_LABEL;
use skep_proto::v1::Service;

/// Letters of generated parts of names, as in Kubernetes: without vowels, so that they form no word.
const LETTERS: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";

/// Returns the namespace and the name there.
pub(super) fn namespaced_name(service: &Service) -> (&str, &str) {
    match service.label(STACK_LABEL) {
        None | Some("" | DEFAULT) => (DEFAULT, service.name()),
        Some(stack) => {
            let rest = service.name().strip_prefix(stack);
            let name = rest.and_then(|rest| rest.strip_prefix('_'));
            (stack, name.unwrap_or(service.name()))
        }
    }
}

/// Returns the name of the service for a workload.
pub(super) fn service_name(space: &str, name: &str) -> String {
    match space {
        DEFAULT => name.to_owned(),
        space => format!("{space}_{name}"),
    }
}

/// Derives a part of a name from an id; equal ids give equal parts.
pub(super) fn name_suffix_from_id(id: &str, length: usize) -> String {
    // FNV-1a, whose result is the same on every manager and in every version.
    let hash = id.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    let mut rest = hash ^ (hash >> 32);
    let mut text = String::new();
    for _ in 0..length {
        let index = usize::try_from(rest % 27).unwrap_or_default();
        text.extend(LETTERS.get(index).copied().map(char::from));
        rest /= 27;
    }
    text
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::ServiceSpec;

    use super::*;

    #[test]
    fn a_stack_is_a_namespace() {
        let service_of = |name: &str, stack: Option<&str>| Service {
            spec: Some(ServiceSpec {
                name: name.to_owned(),
                labels: stack
                    .map(|s| (STACK_LABEL.to_owned(), s.to_owned()))
                    .into_iter()
                    .collect(),
                ..ServiceSpec::default()
            }),
            ..Service::default()
        };
        assert_eq!(
            namespaced_name(&service_of("web", None)),
            ("default", "web")
        );
        assert_eq!(
            namespaced_name(&service_of("shop_web", Some("shop"))),
            ("shop", "web")
        );
        assert_eq!(
            namespaced_name(&service_of("odd", Some("shop"))),
            ("shop", "odd")
        );
        assert_eq!(
            (service_name("default", "web"), service_name("shop", "web")),
            ("web".into(), "shop_web".into())
        );
    }

    #[test]
    fn generated_name_parts_are_stable_and_distinct() {
        assert_eq!(name_suffix_from_id("a", 7), name_suffix_from_id("a", 7));
        assert_ne!(name_suffix_from_id("a", 7), name_suffix_from_id("b", 7));
        assert_eq!(name_suffix_from_id("", 10).len(), 10);
    }
}
