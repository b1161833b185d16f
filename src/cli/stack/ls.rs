//! `skep stack ls`

use skep_client::filter_term;
use skep_compose::NAMESPACE;
use skep_proto::Result;
use skep_proto::v1::Service;

use crate::cli::rows::count_services_by_stack;
use crate::cli::{CommandResult, Session};
use crate::format::Table;
use crate::ui::Ui;

/// List stacks
#[derive(Debug, clap::Args)]
#[command(visible_alias = "list")]
pub struct Args {
    /// table, json, or a Go template such as '{{.Name}}: {{.Services}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let stacks = vec![filter_term("label", NAMESPACE)];
    let services = client.service_summaries(stacks).await?;
    ui.write_text(&render_stack_table(&services, args.format.as_deref())?)?;
    Ok(())
}

fn render_stack_table(services: &[Service], format: Option<&str>) -> Result<String> {
    Table::new(&count_services_by_stack(services))
        .visible("Name", "NAME", |(name, _)| name)
        .visible("Services", "SERVICES", |(_, count)| count)
        .render(format)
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
        insta::assert_snapshot!(render_stack_table(&services, None).unwrap(), @r"
        NAME      SERVICES
        shop2     1
        shop10    2
        ");
        assert_eq!(
            render_stack_table(&services, Some("{{.Name}}")).unwrap(),
            "shop2\nshop10\n"
        );
    }
}
