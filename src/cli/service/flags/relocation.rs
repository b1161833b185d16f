//! Flags for drains and for the loss of a node.

use skep_compose::parse;
use skep_proto::v1::{ServiceSpec, WhenBack};

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Drain and node loss")]
pub struct Flags {
    /// Maximum replicas missing at once due to drains or rebalancing; none for no limit
    #[arg(long, value_name = "N", value_parser = parse_max_unavailable)]
    max_unavailable: Option<MaxUnavailableArg>,
    /// Action for the tasks of an unreachable node: replace or keep [default: replace]
    #[arg(long, value_name = "WORD", value_parser = ["replace", "keep"])]
    on_disconnect: Option<String>,
    /// Time that a node has to be down before its tasks are replaced [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = parse::parse_duration_ns)]
    replace_after: Option<i64>,
    /// Task to keep when the node is back: keep-old or keep-new [default: whichever runs]
    #[arg(long, value_name = "WORD", value_parser = parse::parse_enum_variant::<WhenBack>)]
    when_back: Option<WhenBack>,
}

/// Value of `--max-unavailable`; `None` for no limit.
type MaxUnavailableArg = Option<u64>;

fn parse_max_unavailable(text: &str) -> Result<MaxUnavailableArg, String> {
    let limit = (text != "none").then(|| text.parse::<u64>()).transpose();
    limit.map_err(|_| "expected a number, or \"none\"".to_owned())
}

impl Flags {
    pub(super) fn apply(&self, spec: &mut ServiceSpec) {
        super::set_if_some(&mut spec.max_unavailable, self.max_unavailable);
        if self.on_disconnect.is_none() && self.replace_after.is_none() && self.when_back.is_none()
        {
            return;
        }
        let policy = spec.disconnect.get_or_insert_default();
        if let Some(word) = &self.on_disconnect {
            policy.never_replace = word == "keep";
            if policy.never_replace {
                policy.replace_after_ns = None;
            }
        }
        policy.replace_after_ns = self.replace_after.or(policy.replace_after_ns);
        if let Some(who) = self.when_back {
            policy.set_when_back(who);
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        flags: Flags,
    }

    fn applied(spec: &mut ServiceSpec, line: &[&str]) {
        let line = Line::try_parse_from([&["x"], line].concat()).unwrap();
        line.flags.apply(spec);
    }

    #[test]
    fn omitted_flags_keep_existing_values() {
        let mut spec = ServiceSpec::default();
        applied(&mut spec, &[]);
        assert_eq!(spec, ServiceSpec::default());
        applied(
            &mut spec,
            &["--replace-after", "5m", "--max-unavailable", "2"],
        );
        applied(&mut spec, &["--when-back", "keep-new"]);
        let policy = spec.disconnect.unwrap();
        assert_eq!(policy.replace_after_ns, Some(300_000_000_000));
        assert_eq!(policy.when_back(), WhenBack::KeepNew);
        assert_eq!(spec.max_unavailable, Some(2));
    }

    #[test]
    fn keep_clears_replace_after_and_none_clears_the_limit() {
        let mut spec = ServiceSpec::default();
        applied(
            &mut spec,
            &["--replace-after", "5m", "--max-unavailable", "2"],
        );
        applied(
            &mut spec,
            &["--on-disconnect", "keep", "--max-unavailable", "none"],
        );
        let policy = spec.disconnect.unwrap();
        assert!(policy.never_replace && policy.replace_after_ns.is_none());
        assert_eq!(spec.max_unavailable, None);
        assert!(Line::try_parse_from(["x", "--max-unavailable", "few"]).is_err());
        assert!(Line::try_parse_from(["x", "--on-disconnect", "wait"]).is_err());
        assert!(Line::try_parse_from(["x", "--when-back", "both"]).is_err());
    }
}
