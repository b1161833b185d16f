//! Unsupported Docker flags, which are refused with the reason instead of as unknown.

/// Unsupported flags: their parsers always return an error.
#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub struct Flags {
    /// Credential spec for a managed service account (Windows only)
    #[arg(long, hide = true, value_name = "SPEC", value_parser = reject_credential_spec)]
    credential_spec: Option<String>,
}

fn reject_credential_spec(_: &str) -> Result<String, String> {
    Err("credential specs apply only to Windows containers; Skep nodes run Linux".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        _flags: Flags,
    }

    #[test]
    fn unsupported_flags_are_explained_not_just_unknown() {
        let error = Line::try_parse_from(["x", "--credential-spec=file://x.json"]).unwrap_err();
        assert!(error.to_string().contains("Windows"), "{error}");
    }
}
