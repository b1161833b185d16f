//! Runs the decoders on their seeds, and on random changes of them.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use super::*;

/// Timeout of one input, long enough for a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);
/// Changed inputs per seed, unless `SKEP_FUZZ_ROUNDS` says otherwise.
const ROUNDS: usize = 20;
/// Maximum time for the changed inputs of one decoder, unless that variable is set.
const TIME_MAX: Duration = Duration::from_secs(5);
/// Maximum length of a changed input, bytes.
const BYTES_MAX: usize = 16 << 10;
/// Texts that parsers treat in a special way.
const ODD: &[&str] = &[
    "-1",
    "0",
    "18446744073709551616",
    "1e999",
    "0x",
    "\0",
    "{{",
    "}}",
    "${",
    "$$",
    "%",
    "\"",
    "'",
    "\\",
    "\n",
    "\r\n",
    "\t",
    ": ",
    "- ",
    "&a",
    "*a",
    "<<",
    "null",
    "..",
    "/",
    ",",
    "=",
    "ü",
    "\u{feff}",
];

/// Returns the seeds of a decoder, in the order of their names.
fn seeds(name: &str) -> Vec<Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("fuzz/seeds")
        .join(name);
    let entries = std::fs::read_dir(folder).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "{name} has no seeds");
    let read = |path| std::fs::read(path).unwrap();
    paths.into_iter().map(read).collect()
}

/// Decodes the input; if that fails, keeps it in a file, to become a seed.
fn decode(decoder: &Decoder, data: &[u8]) {
    let (name, run) = decoder;
    let began = Instant::now();
    let done = catch_unwind(AssertUnwindSafe(|| run(data)));
    if done.is_err() || began.elapsed() > DEADLINE {
        let path = std::env::temp_dir().join(format!("skep-{name}-{}", std::process::id()));
        std::fs::write(&path, data).unwrap();
        panic!(
            "{name} failed after {:?} on {}",
            began.elapsed(),
            path.display()
        );
    }
}

/// Runs `test` with as much stack as the main thread of a command has.
fn on_main_stack(test: impl FnOnce() + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(8 << 20);
    thread.spawn(test).unwrap().join().unwrap();
}

#[test]
fn every_seed_is_decoded() {
    on_main_stack(|| {
        for decoder in DECODERS {
            for data in seeds(decoder.0) {
                decode(decoder, &data);
            }
        }
    });
}

/// Pseudo-random numbers (xorshift), the same in every run.
struct Numbers(u64);

impl Numbers {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 16) as usize % end.max(1)
    }

    /// Returns up to 32 successive bytes.
    fn piece<'a>(&mut self, data: &'a [u8]) -> &'a [u8] {
        let start = self.below(data.len() + 1);
        let length = self.below(32).min(data.len() - start);
        &data[start..start + length]
    }
}

/// Changes the input in a few places; `other` is a seed of the same decoder.
fn change(data: &mut Vec<u8>, other: &[u8], numbers: &mut Numbers) {
    for _ in 0..=numbers.below(4) {
        let at = numbers.below(data.len() + 1);
        let end = (at + numbers.below(32)).min(data.len());
        let new = match numbers.below(6) {
            0 => Vec::new(),
            1 => vec![numbers.below(256) as u8],
            2 => numbers.piece(other).to_vec(),
            3 => numbers.piece(data).repeat(numbers.below(64)),
            _ => ODD[numbers.below(ODD.len())].into(),
        };
        let end = if numbers.below(2) == 0 { at } else { end };
        drop(data.splice(at..end, new));
    }
    data.truncate(BYTES_MAX);
}

#[test]
fn mutated_seeds_are_decoded_or_rejected() {
    on_main_stack(decode_changed_seeds);
}

fn decode_changed_seeds() {
    let rounds = std::env::var("SKEP_FUZZ_ROUNDS").map(|text| text.parse().unwrap());
    let only = std::env::var("SKEP_FUZZ").unwrap_or_default();
    for decoder in DECODERS {
        if !only.is_empty() && decoder.0 != only {
            continue;
        }
        let seeds = seeds(decoder.0);
        let mut numbers = Numbers(0x9e37_79b9_7f4a_7c15);
        let began = Instant::now();
        for round in 0..rounds.clone().unwrap_or(ROUNDS) * seeds.len() {
            if rounds.is_err() && began.elapsed() > TIME_MAX {
                break;
            }
            let mut data = seeds[round % seeds.len()].clone();
            let other = numbers.below(seeds.len());
            change(&mut data, &seeds[other], &mut numbers);
            decode(decoder, &data);
        }
        println!("{}: {:?}", decoder.0, began.elapsed());
    }
}

/// Returns how long this thread has had a processor.
fn processor_time() -> Duration {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    Duration::from_nanos(text.split(' ').next().unwrap().parse().unwrap())
}

/// Repeats a piece of the input in its place until the whole has `length` bytes.
fn stretch(data: &[u8], piece: std::ops::Range<usize>, length: usize) -> Vec<u8> {
    let times = length.saturating_sub(data.len()) / piece.len();
    [
        &data[..piece.end],
        &data[piece.clone()].repeat(times),
        &data[piece.end..],
    ]
    .concat()
}

/// Prints inputs of which four times as many bytes take more than eight times as long.
#[test]
#[ignore = "a report of many minutes"]
fn decode_time_is_proportional_to_input_size() {
    on_main_stack(|| {
        let rounds = std::env::var("SKEP_FUZZ_ROUNDS").map(|text| text.parse().unwrap());
        let rounds: usize = rounds.unwrap_or(ROUNDS);
        let only = std::env::var("SKEP_FUZZ").unwrap_or_default();
        let mut numbers = Numbers(0x9e37_79b9_7f4a_7c15);
        for decoder in DECODERS {
            if !only.is_empty() && !only.split(',').any(|name| name == decoder.0) {
                continue;
            }
            let began = processor_time();
            let mut worst = (0.0, Duration::ZERO, String::new());
            for data in seeds(decoder.0) {
                if data.is_empty() {
                    continue;
                }
                for round in 0..rounds {
                    // A whole line, or any bytes.
                    let (start, end) = match round % 2 {
                        0 => {
                            let at = numbers.below(data.len());
                            let start = data[..at].iter().rposition(|byte| *byte == b'\n');
                            let end = data[at..].iter().position(|byte| *byte == b'\n');
                            (
                                start.map_or(0, |start| start + 1),
                                end.map_or(data.len(), |end| at + end + 1),
                            )
                        }
                        _ => {
                            let start = numbers.below(data.len());
                            (start, (start + 1 + numbers.below(40)).min(data.len()))
                        }
                    };
                    if start >= end {
                        continue;
                    }
                    let times = [16, 64].map(|kib| {
                        let longer = stretch(&data, start..end, kib << 10);
                        let began = processor_time();
                        decode(decoder, &longer);
                        processor_time() - began
                    });
                    let ratio = times[1].as_secs_f64() / times[0].as_secs_f64().max(1e-4);
                    if ratio > 8.0 && times[1] > Duration::from_millis(100) {
                        let piece = String::from_utf8_lossy(&data[start..end]).into_owned();
                        if times[1] > worst.1 {
                            let path = std::env::temp_dir().join(format!("growth-{}", decoder.0));
                            std::fs::write(path, stretch(&data, start..end, 64 << 10)).unwrap();
                            worst = (ratio, times[1], piece);
                        }
                    }
                }
            }
            println!("{}: {:?}; {worst:?}", decoder.0, processor_time() - began);
        }
    });
}
