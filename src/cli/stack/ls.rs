//! `skep stack ls`

use std::collections::BTreeMap;

use skep_client::term;
use skep_compose::NAMESPACE;
use skep_proto::Result;
use skep_proto::v1::Service;

use crate::cli::{CommandResult, Session};
use crate::format::{Column, Listing};
use crate::ui::Ui;
use crate::ui::table::natural;

/// List stacks
#[derive(Debug, clap::Args)]
#[command(visible_alias = "list")]
pub struct Args {
    /// table, json, or a Go template such as '{{.Name}}: {{.Services}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

const COLUMNS: &[Column] = &[
    Column::shown("Name", "NAME"),
    Column::shown("Services", "SERVICES"),
];

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let stacks = vec![term("label", NAMESPACE)];
    let services = client.services_in_brief(stacks).await?;
    ui.data(&render(&services, args.format.as_deref())?)?;
    Ok(())
}

/// Returns the names of stacks with their number of services.
pub fn count_services_by_stack(services: &[Service]) -> Vec<(String, usize)> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for service in services {
        let labels = service.spec.as_ref().map(|s| &s.labels);
        if let Some(name) = labels.and_then(|l| l.get(NAMESPACE)) {
            *counts.entry(name).or_default() += 1;
        }
    }
    let mut stacks: Vec<(String, usize)> = counts
        .into_iter()
        .map(|(name, count)| (name.to_owned(), count))
        .collect();
    stacks.sort_by(|a, b| natural(&a.0, &b.0));
    stacks
}

fn render(services: &[Service], format: Option<&str>) -> Result<String> {
    let mut listing = Listing::new(COLUMNS);
    for (name, count) in count_services_by_stack(services) {
        listing.push(vec![name, count.to_string()]);
    }
    listing.render(format)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::rows::tests::service;

    #[test]
    fn stacks_are_counted_by_their_label() {
        let of = |id: &str, stack: &str| {
            let mut service = service(id, id, 1);
            let label = (NAMESPACE.to_owned(), stack.to_owned());
            service.spec.as_mut().unwrap().labels.extend([label]);
            service
        };
        let services = [
            of("a", "shop10"),
            of("b", "shop2"),
            of("c", "shop10"),
            service("d", "d", 1),
        ];
        insta::assert_snapshot!(render(&services, None).unwrap(), @r"
        NAME      SERVICES
        shop2     1
        shop10    2
        ");
        assert_eq!(
            render(&services, Some("{{.Name}}")).unwrap(),
            "shop2\nshop10\n"
        );
    }
}
