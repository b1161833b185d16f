//! Generates names for services whose request gives none: `mellow_osmia`, say.
//!
//! Names are derived from the request's id, so that a retry through any manager asks for the
//! same one.

use rand_chacha::rand_core::Rng;
use skep_core::state::Seed;
use skep_proto::v1::WriteRequest;
use skep_proto::v1::write_request::Verb;

/// Attempts with a plain name of two words; later ones have a number appended.
const PLAIN_MAX: u32 = 8;
/// Maximum names tried per request.
const TRIES_MAX: u32 = 64;

/// Whether the request creates a service without a name.
pub(super) fn lacks_name(request: &WriteRequest) -> bool {
    let Some(Verb::CreateService(verb)) = &request.verb else {
        return false;
    };
    verb.spec.as_ref().is_some_and(|spec| spec.name.is_empty())
}

/// Returns the names to try for the request with this id.
pub(super) fn candidate_names(request_id: &str) -> impl Iterator<Item = String> + use<> {
    let mut rng = Seed(0).generator("service name", request_id);
    (0..TRIES_MAX).map(move |tried| {
        let adjective = pick_word(&ADJECTIVES, rng.next_u32());
        let noun = pick_word(&NOUNS, rng.next_u32());
        if tried < PLAIN_MAX {
            format!("{adjective}_{noun}")
        } else {
            format!("{adjective}_{noun}{}", 2 + rng.next_u32() % 9_998)
        }
    })
}

fn pick_word(words: &[&'static str], random: u32) -> &'static str {
    let at = random as usize % words.len().max(1);
    words.get(at).copied().unwrap_or_default()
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

    #[test]
    fn generated_names_are_deterministic_per_request() {
        let names = |id: &str| -> Vec<String> { candidate_names(id).collect() };
        assert_eq!(names("r1"), names("r1"));
        assert_ne!(names("r1")[0], names("r2")[0]);
        assert_eq!(names("r1").len(), TRIES_MAX as usize, "it ends");
    }

    #[test]
    fn no_name_is_generated_if_given_or_not_needed() {
        let mut named = nameless("r1");
        assert!(lacks_name(&named));
        if let Some(Verb::CreateService(verb)) = &mut named.verb {
            verb.spec.as_mut().unwrap().name = "web".to_owned();
        }
        assert!(!lacks_name(&named));
        assert!(!lacks_name(&WriteRequest::default()));
        let no_spec = Verb::CreateService(CreateService { spec: None });
        let no_spec = WriteRequest {
            verb: Some(no_spec),
            ..WriteRequest::default()
        };
        assert!(!lacks_name(&no_spec));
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
