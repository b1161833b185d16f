//! Generates names for services whose request gives none: `mellow_osmia`, say.
//!
//! Names are derived from the request's id, so that a retry through any manager asks for the
//! same one.

use rand_chacha::ChaCha12Rng;
use rand_chacha::rand_core::Rng;
use skep_core::state::{Seed, World};
use skep_proto::v1::WriteRequest;
use skep_proto::v1::write_request::Verb;

/// Attempts with a plain name of two words; later ones have a number appended.
const PLAIN_MAX: u32 = 8;
/// Maximum names tried per request.
const TRIES_MAX: u32 = 64;

/// Sequence of candidate names for one request.
pub(super) struct NameGenerator {
    request: WriteRequest,
    rng: ChaCha12Rng,
    tried: u32,
}

impl NameGenerator {
    /// Returns the candidates if `request`, which has an id, creates a service without a
    /// name.
    pub fn for_request(request: &WriteRequest) -> Option<Self> {
        match &request.verb {
            Some(Verb::CreateService(verb)) if verb.spec.as_ref()?.name.is_empty() => Some(Self {
                rng: Seed(0).generator("service name", &request.request_id),
                request: request.clone(),
                tried: 0,
            }),
            _ => None,
        }
    }

    /// Returns the request with the next name that is free in `world`; `None` after the last
    /// attempt.
    pub fn next(&mut self, world: &World) -> Option<WriteRequest> {
        while self.tried < TRIES_MAX {
            let name = self.generate();
            if world.service_named(&name).is_none() {
                let mut request = self.request.clone();
                if let Some(Verb::CreateService(verb)) = &mut request.verb {
                    verb.spec.get_or_insert_default().name = name;
                }
                return Some(request);
            }
        }
        None
    }

    fn generate(&mut self) -> String {
        let adjective = self.pick_word(&ADJECTIVES);
        let noun = self.pick_word(&NOUNS);
        self.tried += 1;
        if self.tried <= PLAIN_MAX {
            format!("{adjective}_{noun}")
        } else {
            format!("{adjective}_{noun}{}", 2 + self.rng.next_u32() % 9_998)
        }
    }

    fn pick_word(&mut self, words: &[&'static str]) -> &'static str {
        let at = self.rng.next_u32() as usize % words.len().max(1);
        words.get(at).copied().unwrap_or_default()
    }
}

#[rustfmt::skip]
const ADJECTIVES: [&str; 64] = [
    "airy", "amber", "ample", "balmy", "barefoot", "blooming", "bronze", "burly",
    "buzzing", "candid", "cheery", "coastal", "copper", "crisp", "dappled", "dewy",
    "drowsy", "dusky", "early", "earnest", "fabled", "fleet", "fragrant", "fuzzy",
    "gilded", "gleaming", "golden", "hardy", "hazel", "hilly", "honeyed", "humming",
    "ivory", "leafy", "limber", "lofty", "lush", "mellow", "mild", "misty",
    "nimble", "northern", "orchard", "patient", "pebbled", "plucky", "quick", "ripe",
    "roving", "rustic", "silken", "sprightly", "spry", "steady", "sunlit", "supple",
    "tawny", "thrifty", "tidal", "velvet", "wakeful", "waxen", "windward", "woodland",
];

/// Genera of bees, and plants that they visit.
#[rustfmt::skip]
const NOUNS: [&str; 64] = [
    "andrena", "anthidium", "anthophora", "apis", "bombus", "ceratina", "chelostoma", "colletes",
    "dasypoda", "eucera", "euglossa", "halictus", "heriades", "hylaeus", "lasioglossum", "macropis",
    "megachile", "melipona", "melitta", "nomada", "osmia", "panurgus", "sphecodes", "xylocopa",
    "aster", "borage", "bramble", "bryony", "buckwheat", "burdock", "campion", "catmint",
    "chicory", "clover", "comfrey", "cornflower", "cowslip", "crocus", "foxglove", "gorse",
    "hawthorn", "heather", "hyssop", "knapweed", "larkspur", "lavender", "linden", "loosestrife",
    "lupin", "mallow", "marjoram", "meadowsweet", "melilot", "phacelia", "sainfoin", "scabious",
    "snowdrop", "sorrel", "speedwell", "teasel", "thistle", "thyme", "vetch", "willow",
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use skep_core::testing::spec;
    use skep_proto::v1::CreateService;

    use super::*;

    fn nameless(request_id: &str) -> WriteRequest {
        WriteRequest {
            request_id: request_id.to_owned(),
            verb: Some(Verb::CreateService(CreateService {
                spec: Some(spec("")),
            })),
            ..WriteRequest::default()
        }
    }

    fn name(request: Option<WriteRequest>) -> String {
        match request.unwrap().verb {
            Some(Verb::CreateService(verb)) => verb.spec.unwrap().name,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn generated_names_are_deterministic_per_request() {
        let world = World::default();
        let names = |id: &str| -> Vec<String> {
            let mut names = NameGenerator::for_request(&nameless(id)).unwrap();
            (0..TRIES_MAX).map(|_| name(names.next(&world))).collect()
        };
        assert_eq!(names("r1"), names("r1"));
        assert_ne!(names("r1")[0], names("r2")[0]);
        let mut few = NameGenerator::for_request(&nameless("r1")).unwrap();
        while few.next(&world).is_some() {}
        assert_eq!(few.tried, TRIES_MAX, "it ends");
    }

    #[test]
    fn no_name_is_generated_if_given_or_not_needed() {
        let mut named = nameless("r1");
        if let Some(Verb::CreateService(verb)) = &mut named.verb {
            verb.spec.as_mut().unwrap().name = "web".to_owned();
        }
        assert!(NameGenerator::for_request(&named).is_none());
        assert!(NameGenerator::for_request(&WriteRequest::default()).is_none());
        let no_spec = Verb::CreateService(CreateService { spec: None });
        let no_spec = WriteRequest {
            verb: Some(no_spec),
            ..WriteRequest::default()
        };
        assert!(NameGenerator::for_request(&no_spec).is_none());
    }

    #[test]
    fn name_words_are_unique_and_valid() {
        for words in [ADJECTIVES, NOUNS] {
            assert_eq!(words.iter().collect::<BTreeSet<_>>().len(), words.len());
            assert!(
                words
                    .iter()
                    .all(|w| w.bytes().all(|b| b.is_ascii_lowercase()))
            );
        }
    }
}
