//! Flags of the plain fields, generated from their table.

use clap::builder::{BoolValueParser, TypedValueParser};
use clap::{Arg, ArgMatches, Command, Error};
use serde_json::Value;
use skep_compose::fields::{FIELDS, Field, Kind};
use skep_proto::v1::ContainerSpec;

/// Values given for the flags of one [`skep_compose::fields::HelpSection`].
#[derive(Debug, Default)]
pub struct Flags<const SECTION: u8>(Vec<(&'static Field, Value)>);

impl<const SECTION: u8> Flags<SECTION> {
    fn section_fields() -> impl Iterator<Item = &'static Field> {
        FIELDS.iter().filter(|field| field.section as u8 == SECTION)
    }

    pub(super) fn apply(&self, container: &mut ContainerSpec) {
        for (field, value) in &self.0 {
            (field.set)(container, value.clone());
        }
    }
}

impl<const SECTION: u8> clap::Args for Flags<SECTION> {
    fn augment_args(command: Command) -> Command {
        command.args(Self::section_fields().map(build_clap_arg))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const SECTION: u8> clap::FromArgMatches for Flags<SECTION> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let given =
            |field: &'static Field| Some((field, matches.get_one::<Value>(field.name).cloned()?));
        Ok(Self(Self::section_fields().filter_map(given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

fn build_clap_arg(field: &'static Field) -> Arg {
    let flag = Arg::new(field.name)
        .long(field.flag)
        .short(field.short.chars().next())
        .value_name(field.value_name)
        .help(field.help);
    match field.kind {
        Kind::Bool => flag
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .value_parser(BoolValueParser::new().map(Value::from)),
        Kind::Integer(min, max) => flag
            .allow_negative_numbers(min < 0)
            .value_parser(clap::value_parser!(i64).range(min..=max).map(Value::from)),
        _ => flag.value_parser(move |text: &str| field.parse(text)),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use skep_proto::v1::ServiceSpec;

    use super::super::{CommonFlags, container_mut};
    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        flags: CommonFlags,
    }

    #[test]
    fn each_flag_sets_its_field() {
        for field in FIELDS {
            let text = match field.kind {
                Kind::Bool => "true",
                Kind::Duration => "7s",
                _ => "7",
            };
            let line = Line::try_parse_from(["x", &format!("--{}={text}", field.flag)]).unwrap();
            let mut spec = ServiceSpec::default();
            line.flags.apply(&mut spec).unwrap();
            let value = (field.get)(container_mut(&mut spec));
            assert_eq!(value, Some(field.parse(text).unwrap()), "{}", field.flag);
        }
        assert!(Line::try_parse_from(["x", "--oom-score-adj", "-1001"]).is_err());
    }
}
