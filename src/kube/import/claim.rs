//! Names of the volumes of claims.
//!
//! A claim's volume is `NAMESPACE_CLAIM`, and those of a StatefulSet are `NAMESPACE_SET-TEMPLATE-SLOT`.
//! These forms are ambiguous, so a name that does not fit them, or whose volume another claim has, gets a
//! hash instead. Within a namespace [`ClaimBindings`] keeps volumes apart. Across namespaces the names do: what
//! follows the last `_` is either a plain name, or has a hash that covers the namespace.

use std::collections::{BTreeMap, BTreeSet};

use skep_compose::import::units;
use skep_proto::names::KUBE_DEFAULT_SPACE as DEFAULT;

/// Ends of the sources that name a volume for each pod: by its ordinal plus one, and by its ordinal.
const SLOT: &str = "{{.Task.Slot}}";
const INDEX: &str = "{{.Task.Index}}";
/// Maximum length of the namespace in a volume's name, so that the whole fits a file name.
const SPACE_MAX: usize = 128;

/// Claim, or template of claims, that a volume belongs to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeOwner {
    /// A claim, by its name.
    Claim(String),
    /// An entry of a StatefulSet's `volumeClaimTemplates`, which has a claim for each pod.
    Template { set: String, name: String },
}

/// Sources of an owner's mounts by folder. The empty folder is the whole volume; other entries are the
/// separate volumes that earlier versions made for a `subPath`.
pub type VolumeSourcesBySubPath = BTreeMap<String, String>;

impl VolumeOwner {
    /// Returns the claim's name; for a template, without the pod's ordinal.
    pub fn name(&self) -> String {
        match self {
            Self::Claim(name) => name.clone(),
            Self::Template { set, name } => format!("{name}-{set}"),
        }
    }

    /// Returns the source that earlier versions gave a folder. They shortened names, so two owners may
    /// have the same.
    pub fn legacy_volume_name(&self, space: &str, folder: &str) -> String {
        match self {
            Self::Claim(name) => format!(
                "{space}_{}",
                units::sanitize_name(&format!("{name}-{folder}"))
            ),
            Self::Template { set, name } => {
                let key = units::sanitize_name(&format!("{set}-{name}-{folder}"));
                if space == DEFAULT || key.starts_with(&format!("{space}_")) {
                    format!("{key}-{SLOT}")
                } else {
                    format!("{space}_{key}-{SLOT}")
                }
            }
        }
    }

    /// Whether this or an earlier version may have given a folder this source.
    pub fn is_possible_volume_name(&self, space: &str, folder: &str, source: &str) -> bool {
        let is_candidate = || {
            self.candidate_volume_names(space)
                .contains(&source.to_owned())
        };
        source == self.legacy_volume_name(space, folder) || (folder.is_empty() && is_candidate())
    }

    /// Returns the sources that it can be bound to, the preferred one first.
    fn candidate_volume_names(&self, space: &str) -> Vec<String> {
        let is_plain = |name: &str| {
            space.len() <= SPACE_MAX && !name.contains('_') && units::sanitize_name(name) == name
        };
        let prefix: String = space.chars().take(SPACE_MAX).chain(['_']).collect();
        let hashed = |name: &str| hashed_name(name, &[space, name]);
        let mut all = Vec::new();
        match self {
            Self::Claim(name) => {
                all.extend(is_plain(name).then(|| format!("{prefix}{name}")));
                // The ordinal stays outside of the hash, so that a StatefulSet can take the claim over.
                all.push(match split_ordinal(name) {
                    Some((stem, ordinal)) => format!("{prefix}{}-{ordinal}", hashed(stem)),
                    None => format!("{prefix}{}", hashed(name)),
                });
            }
            Self::Template { set, name } => {
                let (key, stem) = (format!("{set}-{name}"), self.name());
                let own = if space == DEFAULT { "" } else { &prefix };
                all.extend(is_plain(&key).then(|| format!("{own}{key}-{SLOT}")));
                let key = self::hashed_name(&key, &[space, set, name]);
                all.push(format!("{own}{key}-{SLOT}"));
                // For claims that were in use before the StatefulSet.
                all.extend(is_plain(&stem).then(|| format!("{prefix}{stem}-{INDEX}")));
                all.push(format!("{prefix}{}-{INDEX}", hashed(&stem)));
            }
        }
        all
    }

    /// Whether both are the same, or one is a claim that has its name from the other.
    fn is_same_or_derived_claim(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Claim(claim), template @ Self::Template { .. })
            | (template @ Self::Template { .. }, Self::Claim(claim)) => {
                split_ordinal(claim).is_some_and(|(stem, _)| stem == template.name())
            }
            _ => self == other,
        }
    }
}

/// Returns the beginning of a name, a dot, and a hash of `identity`.
pub(super) fn hashed_name(name: &str, identity: &[&str]) -> String {
    let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
    for part in identity {
        hash.update(format!("{}:{part}", part.len()).as_bytes());
    }
    let hash = hash.finish();
    let hex = hash.as_ref().iter().take(12).map(|b| format!("{b:02x}"));
    format!("{}.{}", units::sanitize_name(name), hex.collect::<String>())
}

/// Splits a name such as `data-db-0`.
fn split_ordinal(name: &str) -> Option<(&str, u32)> {
    let (stem, digits) = name.rsplit_once('-')?;
    let number: u32 = digits.parse().ok()?;
    (number.to_string() == digits).then_some((stem, number))
}

/// Returns the folder that a `subPath` names; empty for the whole volume.
pub fn normalize_sub_path(sub_path: &str) -> String {
    let parts = sub_path.split('/').filter(|part| !["", "."].contains(part));
    parts.collect::<Vec<_>>().join("/")
}

/// Returns what the names of all volumes of a source begin with.
pub fn volume_prefix(source: &str) -> &str {
    source.split_once("{{").map_or(source, |(start, _)| start)
}

/// Returns the volume that a source names for the pod with this ordinal.
pub fn volume_name(source: &str, ordinal: u32) -> String {
    let source = source.replace(SLOT, &(u64::from(ordinal) + 1).to_string());
    source.replace(INDEX, &ordinal.to_string())
}

/// Returns the ordinal of the pod for which a template's source names this volume.
pub fn volume_ordinal(source: &str, name: &str) -> Option<u32> {
    let (_, number) = split_ordinal(name)?;
    let ordinal = number.checked_sub(source.ends_with(SLOT).into())?;
    (volume_name(source, ordinal) == name).then_some(ordinal)
}

/// How a source ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum VolumeNameSuffix {
    Plain,
    Number(u32),
    EachPod,
}

fn split_volume_name_suffix(source: &str) -> (String, VolumeNameSuffix) {
    let of_pods = source.strip_suffix(SLOT).or(source.strip_suffix(INDEX));
    let (stem, end) = match (
        of_pods.and_then(|s| s.strip_suffix('-')),
        split_ordinal(source),
    ) {
        (Some(stem), _) => (stem, VolumeNameSuffix::EachPod),
        (None, Some((stem, number))) => (stem, VolumeNameSuffix::Number(number)),
        (None, None) => (source, VolumeNameSuffix::Plain),
    };
    (stem.to_owned(), end)
}

/// Volumes of the claims of one namespace.
#[derive(Debug)]
pub struct ClaimBindings {
    space: String,
    sources: BTreeMap<VolumeOwner, VolumeSourcesBySubPath>,
    owners: BTreeMap<(String, VolumeNameSuffix), BTreeSet<VolumeOwner>>,
    /// By [`VolumeOwner::name`]. If two have the same, the claims of that name are those of the first.
    templates: BTreeMap<String, VolumeOwner>,
}

impl ClaimBindings {
    /// Creates it for a namespace without claims.
    pub fn new(space: &str) -> Self {
        Self {
            space: space.to_owned(),
            sources: BTreeMap::new(),
            owners: BTreeMap::new(),
            templates: BTreeMap::new(),
        }
    }

    /// Records a source that a folder has already. One that was recorded before stays.
    pub fn insert(&mut self, owner: &VolumeOwner, folder: &str, source: &str) {
        let sources = self.sources.entry(owner.clone()).or_default();
        sources
            .entry(folder.into())
            .or_insert_with(|| source.into());
        let owners = self
            .owners
            .entry(split_volume_name_suffix(source))
            .or_default();
        owners.insert(owner.clone());
        if let VolumeOwner::Template { .. } = owner {
            let first = self.templates.entry(owner.name());
            first.or_insert_with(|| owner.clone());
        }
    }

    /// Iterates over all owners, with what was recorded for them.
    pub fn iter(&self) -> impl Iterator<Item = (&VolumeOwner, &VolumeSourcesBySubPath)> {
        self.sources.iter()
    }

    /// Returns what was recorded for an owner itself.
    pub fn recorded_volume_sources(&self, owner: &VolumeOwner) -> VolumeSourcesBySubPath {
        self.sources.get(owner).cloned().unwrap_or_default()
    }

    /// Returns the template that a claim has its name from, and the ordinal of its pod.
    pub fn template_for_claim(&self, claim: &str) -> Option<(&VolumeOwner, u32)> {
        let (stem, ordinal) = split_ordinal(claim)?;
        Some((self.templates.get(stem)?, ordinal))
    }

    /// Returns the sources that an owner's mounts get: for a claim of a StatefulSet, its pod's volumes.
    pub fn effective_volume_sources(&self, owner: &VolumeOwner) -> VolumeSourcesBySubPath {
        let VolumeOwner::Claim(claim) = owner else {
            return self.recorded_volume_sources(owner);
        };
        let Some((template, ordinal)) = self.template_for_claim(claim) else {
            return self.recorded_volume_sources(owner);
        };
        let sources = self.recorded_volume_sources(template).into_iter();
        let volumes = sources.map(|(folder, source)| (folder, volume_name(&source, ordinal)));
        volumes.collect()
    }

    /// Returns another owner that has a volume of this source.
    pub fn conflicting_owner(&self, owner: &VolumeOwner, source: &str) -> Option<&VolumeOwner> {
        use VolumeNameSuffix::{EachPod, Number, Plain};
        let (stem, end) = split_volume_name_suffix(source);
        let between = |from, to| self.owners.range((stem.clone(), from)..=(stem.clone(), to));
        let overlapping = match end {
            Plain => vec![between(end, end)],
            Number(_) => vec![between(end, end), between(EachPod, EachPod)],
            EachPod => vec![between(Number(0), end)],
        };
        let mut owners = overlapping.into_iter().flatten().flat_map(|(_, all)| all);
        owners.find(|other| !owner.is_same_or_derived_claim(other))
    }

    /// Returns the source of an owner's whole volume, and chooses one if it has none. A template takes
    /// over the volumes of claims with its name for which `is_used` holds: `None` if no source names
    /// all of these.
    pub fn bind(&mut self, owner: &VolumeOwner, is_used: impl Fn(&str) -> bool) -> Option<String> {
        self.effective_volume_sources(owner)
            .remove("")
            .or_else(|| self.bind_dedicated_volume(owner, is_used))
    }

    /// Like [`Self::bind`], but gives a claim a volume of its own even while a StatefulSet's takes its place.
    pub fn bind_dedicated_volume(
        &mut self,
        owner: &VolumeOwner,
        is_used: impl Fn(&str) -> bool,
    ) -> Option<String> {
        if let Some(source) = self.recorded_volume_sources(owner).remove("") {
            return Some(source);
        }
        let mut used = self.claims_matching_template(owner);
        used.retain(|(_, name)| is_used(name));
        let mut candidates = owner.candidate_volume_names(&self.space).into_iter();
        let source = candidates.find(|source| {
            let fits = |(at, name): &(u32, &str)| volume_name(source, *at) == *name;
            self.conflicting_owner(owner, source).is_none() && used.iter().all(fits)
        })?;
        self.insert(owner, "", &source);
        Some(source)
    }

    /// Returns the ordinals and volumes of the claims that a new template takes over.
    fn claims_matching_template(&self, owner: &VolumeOwner) -> Vec<(u32, &str)> {
        let stem = owner.name();
        if matches!(owner, VolumeOwner::Claim(_)) || self.templates.contains_key(&stem) {
            return Vec::new();
        }
        // The dot follows the hyphen in ASCII.
        let range = VolumeOwner::Claim(format!("{stem}-"))..VolumeOwner::Claim(format!("{stem}."));
        let claims = self.sources.range(range).filter_map(|(claim, sources)| {
            let name = claim.name();
            let (_, ordinal) = split_ordinal(&name).filter(|(own, _)| *own == stem)?;
            Some((ordinal, sources.get("")?.as_str()))
        });
        claims.collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use skep_proto::volumes::NAME_BYTES_MAX;

    use super::*;

    fn claim(name: &str) -> VolumeOwner {
        VolumeOwner::Claim(name.to_owned())
    }

    fn template(set: &str, name: &str) -> VolumeOwner {
        let (set, name) = (set.to_owned(), name.to_owned());
        VolumeOwner::Template { set, name }
    }

    fn bound(space: &str, owners: &[VolumeOwner]) -> Vec<String> {
        let mut bindings = ClaimBindings::new(space);
        let sources = owners.iter().map(|owner| bindings.bind(owner, |_| true));
        sources.map(Option::unwrap).collect()
    }

    #[test]
    fn plain_names_match_earlier_versions() {
        let owners = [claim("files"), template("db", "data"), claim("data-db-0")];
        assert_eq!(
            bound("shop", &owners),
            [
                "shop_files",
                "shop_db-data-{{.Task.Slot}}",
                "shop_db-data-1"
            ]
        );
        assert_eq!(
            bound("default", &owners),
            ["default_files", "db-data-{{.Task.Slot}}", "db-data-1"]
        );
    }

    #[test]
    fn the_hash_never_changes() {
        assert_eq!(
            bound("shop", &[claim("a.b-7")]),
            ["shop_a-b.489cbe721ad545fd5f6a71b2-7"]
        );
    }

    #[test]
    fn a_template_takes_over_claims_that_are_in_use() {
        let owners = [claim("data-db-1"), template("db", "data")];
        assert_eq!(
            bound("shop", &owners),
            ["shop_data-db-1", "shop_data-db-{{.Task.Index}}"]
        );
        let long = "d".repeat(200);
        let owners = [claim(&format!("{long}-db-1")), template("db", &long)];
        let sources = bound("shop", &owners);
        assert_eq!(sources[0], volume_name(&sources[1], 1));
    }

    /// Names that are likely to be confused: the same few parts, joined in all ways, some very long.
    fn name() -> impl Strategy<Value = String> {
        let start = prop_oneof![4 => Just(0), 1 => 36..42_usize, 1 => Just(240)];
        let rest = "[ab](([-]|[-._]|--)[ab012]){0,3}";
        (start, rest).prop_map(|(length, rest)| "a".repeat(length) + &rest)
    }

    fn owner() -> impl Strategy<Value = VolumeOwner> {
        prop_oneof![
            name().prop_map(VolumeOwner::Claim),
            (name(), name()).prop_map(|(set, name)| VolumeOwner::Template { set, name }),
        ]
    }

    fn space() -> impl Strategy<Value = String> {
        let short = prop::sample::select(&[DEFAULT, "a", "a_b"][..]);
        prop_oneof![4 => short.prop_map(str::to_owned), 1 => name()]
    }

    proptest! {
        #[test]
        fn different_claims_never_share_a_volume(
            owners in prop::collection::vec((space(), owner()), 1..120),
        ) {
            let mut spaces: BTreeMap<&str, ClaimBindings> = BTreeMap::new();
            let mut claims: BTreeMap<String, (&str, String)> = BTreeMap::new();
            let mut templates: BTreeMap<String, &VolumeOwner> = BTreeMap::new();
            for (space, owner) in &owners {
                let bindings = spaces.entry(space).or_insert_with(|| ClaimBindings::new(space));
                let Some(source) = bindings.bind(owner, |_| true) else {
                    prop_assert!(!bindings.claims_matching_template(owner).is_empty());
                    continue;
                };
                prop_assert_eq!(bindings.bind(owner, |_| true), Some(source.clone()));
                prop_assert!(space == DEFAULT || space.len() > SPACE_MAX
                    || source.starts_with(&format!("{space}_")), "{}", source);
                for ordinal in [0, 1, 2, u32::MAX] {
                    let volume = volume_name(&source, ordinal);
                    prop_assert!(volume.len() <= NAME_BYTES_MAX);
                    let name = match owner {
                        VolumeOwner::Claim(name) => name.clone(),
                        VolumeOwner::Template { .. } => {
                            prop_assert_eq!(*templates.entry(volume.clone()).or_insert(owner), owner);
                            format!("{}-{ordinal}", owner.name())
                        }
                    };
                    let own = (space.as_str(), name);
                    prop_assert_eq!(&*claims.entry(volume).or_insert(own.clone()), &own);
                }
            }
        }
    }
}
