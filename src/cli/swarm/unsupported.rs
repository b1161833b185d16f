//! Docker flags that Skep does not support, or that need no setting: rejected with an
//! explanation instead of as unknown flags.

/// Flags of `swarm init` and `swarm update`. Parsing their values always fails.
#[derive(Debug, Default, PartialEq, clap::Args)]
#[group(skip)]
pub struct ClusterFlags {
    /// The swarm is its own certificate authority
    #[arg(long, hide = true, value_name = "CA", value_parser = reject_external_ca)]
    external_ca: Option<String>,
    /// Log compaction is automatic
    #[arg(long, hide = true, value_name = "N", value_parser = reject_snapshot_flag,
          visible_alias = "max-snapshots")]
    snapshot_interval: Option<String>,
}

/// Flags of `swarm ca`.
#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub struct CaFlags {
    /// The swarm is its own certificate authority
    #[arg(long, hide = true, value_name = "CA", value_parser = reject_external_ca)]
    external_ca: Option<String>,
}

fn reject_external_ca(_: &str) -> Result<String, String> {
    Err(
        "external CAs are not supported: the swarm is its own certificate authority; swarm ca \
         --rotate generates a new root, or uses yours with --ca-cert and --ca-key"
            .into(),
    )
}

fn reject_snapshot_flag(_: &str) -> Result<String, String> {
    Err("Raft snapshots are not configurable; remove this flag".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        _cluster: ClusterFlags,
    }

    #[derive(Debug, Parser)]
    struct Ca {
        #[command(flatten)]
        _root: CaFlags,
    }

    #[test]
    fn external_ca_is_rejected_with_an_explanation() {
        let error = Ca::try_parse_from(["x", "--external-ca=x"]).unwrap_err();
        assert!(error.to_string().contains("its own certificate authority"));
    }

    #[test]
    fn unsupported_flags_are_explained_not_just_unknown() {
        for (flag, words) in [
            (
                "--external-ca=protocol=cfssl",
                "its own certificate authority",
            ),
            ("--snapshot-interval=10", "not configurable"),
            ("--max-snapshots=1", "not configurable"),
        ] {
            let error = Line::try_parse_from(["x", flag]).unwrap_err().to_string();
            assert!(error.contains(words), "{flag}: {error}");
        }
    }
}
