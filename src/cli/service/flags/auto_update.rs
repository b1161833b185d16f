//! Flag for services that stay at the newest image of a tag.

use skep_compose::parse;
use skep_proto::v1::ServiceSpec;

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Update")]
pub struct Flags {
    /// Look the image's tag up at this interval, and update to a new image; 0 for never
    #[arg(long, value_name = "DURATION", value_parser = parse::parse_duration_ns)]
    follow_image: Option<i64>,
}

impl Flags {
    pub(super) fn apply(&self, spec: &mut ServiceSpec) {
        spec.follow_image_ns = self.follow_image.unwrap_or(spec.follow_image_ns);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_disables_following_and_no_flag_keeps_it() {
        let mut spec = ServiceSpec::default();
        for (follow_image, interval_ns) in [
            (None, 0),
            (Some(600_000_000_000), 600_000_000_000),
            (None, 600_000_000_000),
            (Some(0), 0),
        ] {
            Flags { follow_image }.apply(&mut spec);
            assert_eq!(spec.follow_image_ns, interval_ns);
        }
    }
}
