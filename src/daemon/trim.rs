//! Reduces the daemon's resident memory: disables transparent huge pages, and releases code that is
//! not in use.

use std::ops::Range;
use std::ptr::NonNull;
use std::time::Duration;

use nix::sys::mman::{MmapAdvise, madvise};
use nix::sys::prctl::set_thp_disable;
use tokio_util::sync::CancellationToken;

/// Delay after the start; by then recovery, elections and joining are over.
const AFTER: Duration = Duration::from_secs(10);
/// Interval after that. What is in use comes back within a millisecond.
const EVERY: Duration = Duration::from_secs(30);

/// Disables transparent huge pages for this process. Where the kernel uses them by default, they
/// more than doubled the memory of a manager with 300 services: 67 MiB instead of 30. Called first,
/// because memory that the allocator has used before stays as it is.
pub fn disable_huge_pages() {
    if let Err(error) = set_thp_disable(true) {
        tracing::debug!(
            %error,
            "cannot disable transparent huge pages; this process may use more memory"
        );
    }
}

/// Drops the program's code and constants from resident memory, again and again. The kernel maps 64
/// KiB around each page that is used, so with time most of the code counts as resident. The part that
/// is still needed comes back from the page cache.
pub async fn release_unused_code_pages(shutdown: CancellationToken) {
    let mut after = AFTER;
    while shutdown
        .run_until_cancelled(tokio::time::sleep(after))
        .await
        .is_some()
    {
        after = EVERY;
        let maps = tokio::fs::read_to_string("/proc/self/maps").await;
        let code = release_unused_code_pages as fn(_) -> _ as usize;
        for range in maps.iter().flat_map(|maps| read_only_mappings(maps, code)) {
            if let Err(error) = release_pages(&range) {
                tracing::debug!(%error, "cannot release unused code pages from memory");
                return;
            }
        }
    }
}

/// Returns the mappings of the program that are never written: its code, which contains `addr`, and
/// the constants at the beginning of its file. Those after the code are relocated at the start.
fn read_only_mappings(maps: &str, addr: usize) -> Vec<Range<usize>> {
    let mut before = None;
    for line in maps.lines() {
        let Some(part) = Mapping::parse(line) else {
            continue;
        };
        if part.rights == "r-xp" && part.range.contains(&addr) {
            let constants = before.filter(|before: &Mapping<'_>| {
                before.rights == "r--p" && before.offset == 0 && before.file == part.file
            });
            let constants = constants.map(|constants| constants.range);
            return constants.into_iter().chain([part.range]).collect();
        }
        before = Some(part);
    }
    Vec::new()
}

/// A mapping, from its line in `/proc/self/maps`.
struct Mapping<'a> {
    range: Range<usize>,
    rights: &'a str,
    offset: usize,
    file: &'a str,
}

impl<'a> Mapping<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let number = |text| usize::from_str_radix(text, 16).ok();
        let mut words = line.split_ascii_whitespace();
        let (from, to) = words.next()?.split_once('-')?;
        let range = number(from)?..number(to)?;
        let (rights, offset) = (words.next()?, number(words.next()?)?);
        let file = words.nth(2).unwrap_or_default();
        Some(Self {
            range,
            rights,
            offset,
            file,
        })
    }
}

#[allow(unsafe_code)]
fn release_pages(code: &Range<usize>) -> nix::Result<()> {
    let Some(from) = NonNull::new(std::ptr::with_exposed_provenance_mut(code.start)) else {
        return Ok(());
    };
    // SAFETY: the range is a private, read-only mapping of a file that cannot be written while it
    // runs. No page is dirty, so the next access reads the same content from the file again.
    unsafe { madvise(from, code.len(), MmapAdvise::MADV_DONTNEED) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transparent_huge_pages_are_disabled() {
        disable_huge_pages();
        assert!(nix::sys::prctl::get_thp_disable().unwrap());
    }

    #[test]
    fn code_pages_are_found_and_still_run_after_release() {
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        let addr = read_only_mappings as fn(_, _) -> _ as usize;
        let found = read_only_mappings(&maps, addr);
        let [constants, code] = found.as_slice() else {
            panic!("{found:?}");
        };
        assert!(code.contains(&addr) && code.len() > 1 << 20, "{code:?}");
        // The linker may leave a page between them.
        assert!(constants.end <= code.start, "{found:?}");
        assert!(read_only_mappings(&maps, 1).is_empty());
        for range in &found {
            release_pages(range).unwrap();
        }
        assert_eq!(read_only_mappings(&maps, addr), found);
    }
}
