//! Flag for scheduled backups of the service's volumes.

use skep_compose::parse;
use skep_proto::v1::{ServiceSpec, VolumeBackup};

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Backups of volumes")]
pub struct Flags {
    /// Back up a volume on a schedule: "volume=data,schedule=0 4 * * *", and if need be timezone=ZONE,
    /// keep=N, stop, before=COMMAND, after=COMMAND; an empty schedule ends it (can be repeated)
    #[arg(long, value_name = "BACKUP", value_parser = parse::parse_volume_backup)]
    volume_backup: Vec<VolumeBackup>,
}

impl Flags {
    pub(super) fn apply(&self, spec: &mut ServiceSpec) {
        for backup in &self.volume_backup {
            spec.volume_backups
                .retain(|old| old.volume != backup.volume);
            if !backup.cron.is_empty() {
                spec.volume_backups.push(backup.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_volume_has_one_schedule() {
        let mut spec = ServiceSpec::default();
        let mut apply = |text: &str| {
            let volume_backup = vec![parse::parse_volume_backup(text).unwrap()];
            Flags { volume_backup }.apply(&mut spec);
            let left = spec.volume_backups.iter().map(|b| b.cron.clone());
            left.collect::<Vec<String>>()
        };
        apply("volume=a,schedule=@daily");
        assert_eq!(apply("volume=b,schedule=@weekly"), ["@daily", "@weekly"]);
        assert_eq!(apply("volume=a,schedule=@hourly"), ["@weekly", "@hourly"]);
        assert_eq!(apply("volume=b,schedule="), ["@hourly"]);
    }
}
