//! Versions of Docker's API.

use super::error::ApiError;

/// Oldest and newest version of Docker's API that Skep supports, on every route.
const OLDEST: Version = Version(1, 24);
pub(super) const NEWEST: Version = Version(1, 51);

/// A version of Docker's API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version(pub u32, pub u32);

impl Version {
    /// Parses a version such as `1.41`; a missing minor part is 0.
    pub fn parse(text: &str) -> Option<Self> {
        let (major, minor) = text.split_once('.').unwrap_or((text, "0"));
        Some(Self(major.parse().ok()?, minor.parse().ok()?))
    }

    /// Parses the version that a client asks for; fails if Skep does not support it.
    pub fn parse_supported(text: &str) -> Result<Self, ApiError> {
        let version = Self::parse(text)
            .ok_or_else(|| ApiError::bad_request(format!("invalid version number: {text}")))?;
        if version < OLDEST {
            return Err(ApiError::bad_request(format!(
                "client version {version} is too old. Minimum supported API version is {OLDEST}, \
                 please upgrade your client to a newer version"
            )));
        }
        if version > NEWEST {
            return Err(ApiError::bad_request(format!(
                "client version {version} is too new. Maximum supported API version is {NEWEST}"
            )));
        }
        Ok(version)
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

#[cfg(test)]
mod tests {
    use skep_client::engine::split_api_version;

    use super::*;

    #[test]
    fn versions_compare_by_number() {
        let version = |text| Version::parse(text).unwrap();
        assert!(version("1.9") < version("1.24"));
        assert_eq!(version("1.41").to_string(), "1.41");
        assert_eq!(Version::parse("1.x"), None);
        assert_eq!(
            split_api_version("/v1.41/nodes/a"),
            (Some("1.41"), "nodes/a")
        );
        assert_eq!(split_api_version("/volumes/a"), (None, "volumes/a"));
    }

    #[test]
    fn unsupported_versions_are_refused_with_dockers_message() {
        assert_eq!(Version::parse_supported("1.41"), Ok(Version(1, 41)));
        let old = Version::parse_supported("1.23").unwrap_err();
        assert!(
            old.message
                .contains("too old. Minimum supported API version is 1.24")
        );
        let new = Version::parse_supported("1.99").unwrap_err();
        assert!(
            new.message
                .ends_with("Maximum supported API version is 1.51")
        );
    }
}
