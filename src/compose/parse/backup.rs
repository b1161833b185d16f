//! Parser for `--volume-backup "volume=data,schedule=0 4 * * *,keep=7"`.

use skep_proto::suggest;
use skep_proto::v1::VolumeBackup;

use super::ParseResult;
use super::mount::{parse_bool_field, split_fields};

const EXAMPLE: &str = "expected fields such as \"volume=data,schedule=0 4 * * *\"";
const KEYS: &[&str] = &[
    "volume", "schedule", "timezone", "keep", "stop", "before", "after",
];

/// Parses the scheduled backups of a volume. An empty schedule ends them.
pub fn parse_volume_backup(text: &str) -> ParseResult<VolumeBackup> {
    let mut backup = VolumeBackup::default();
    let mut has_schedule = false;
    for field in split_fields(text)? {
        let (key, value) = field.split_once('=').unwrap_or((&field, ""));
        match key.trim() {
            "volume" => value.clone_into(&mut backup.volume),
            "schedule" => {
                has_schedule = true;
                value.trim().clone_into(&mut backup.cron);
            }
            "timezone" => value.clone_into(&mut backup.timezone),
            "keep" => {
                let keep = value.parse();
                backup.keep = Some(keep.map_err(|_| format!("keep: {value:?} is not a number"))?);
            }
            "stop" => {
                backup.stop = parse_bool_field("stop", Some(value).filter(|v| !v.is_empty()))?
            }
            "before" => value.clone_into(&mut backup.before),
            "after" => value.clone_into(&mut backup.after),
            key => {
                return Err(format!(
                    "{}; put fields that contain commas in double quotes",
                    suggest::unknown_name_message("field", key, KEYS)
                ));
            }
        }
    }
    if backup.volume.is_empty() || !has_schedule {
        Err(EXAMPLE.to_owned())
    } else {
        Ok(backup)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_may_contain_commas() {
        let text = "volume=data,\"schedule=0 4,16 * * *\",keep=3,stop,\"before=echo a, b\"";
        let wanted = VolumeBackup {
            volume: "data".to_owned(),
            cron: "0 4,16 * * *".to_owned(),
            keep: Some(3),
            stop: true,
            before: "echo a, b".to_owned(),
            ..VolumeBackup::default()
        };
        assert_eq!(parse_volume_backup(text), Ok(wanted));
        assert_eq!(
            parse_volume_backup("volume=data,schedule=").unwrap().cron,
            ""
        );
    }

    #[test]
    fn invalid_backup_options_are_reported() {
        for (text, part) in [
            ("data", "\"data\""),
            ("volume=data", "schedule="),
            ("schedule=@daily", "volume="),
            ("volume=data,schedule=0 4,16 * * *", "double quotes"),
            ("volume=data,schedule=@daily,keep=all", "keep"),
            ("volume=data,schedule=@daily,stop=maybe", "stop"),
        ] {
            let error = parse_volume_backup(text).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
