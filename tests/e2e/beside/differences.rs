//! The permitted differences between Docker Swarm and Skep, each listed with its reason.

use std::sync::atomic::{AtomicBool, Ordering};

use super::Side;

/// Pattern for lines that only one side may have.
#[derive(Debug)]
pub(super) struct Allowed {
    side: Side,
    /// Pattern in which `*` matches any text.
    pattern: String,
    /// Whether the pattern may match nothing, because not every client shows the line.
    perhaps: bool,
    met: AtomicBool,
}

impl Allowed {
    /// Parses `- PATTERN` for a line of Docker Swarm and `+ PATTERN` for one of Skep; with
    /// `-?` and `+?` the line is optional.
    pub fn parse(text: &str) -> Option<Self> {
        let (sign, pattern) = text.split_once(' ')?;
        let side = match sign.trim_end_matches('?') {
            "-" => Side::Swarm,
            "+" => Side::Skep,
            _ => return None,
        };
        Some(Self {
            side,
            pattern: pattern.trim().to_owned(),
            perhaps: sign.ends_with('?'),
            met: AtomicBool::new(false),
        })
    }

    fn allows(&self, side: Side, line: &str) -> bool {
        let allows = self.side == side && fits(&self.pattern, line.trim());
        if allows {
            self.met.store(true, Ordering::Relaxed);
        }
        allows
    }

    /// Returns whether the entry is obsolete because nothing matched it.
    pub fn is_idle(&self) -> bool {
        !self.perhaps && !self.met.load(Ordering::Relaxed)
    }
}

impl std::fmt::Display for Allowed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let sign = if self.side == Side::Swarm { '-' } else { '+' };
        write!(f, "{sign} {}", self.pattern)
    }
}

fn fits(pattern: &str, line: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else {
        return pattern == line;
    };
    let Some(line) = line.strip_prefix(first) else {
        return false;
    };
    (0..=line.len()).any(|at| line.is_char_boundary(at) && fits(rest, &line[at..]))
}

/// Returns whether a line of Skep is equivalent to one of Docker Swarm. Errors of Skep may
/// say more, such as the field and a hint.
fn means(swarm: &str, skep: &str) -> bool {
    let error = |line: &str| {
        let said = line.strip_prefix("stderr: Error response from daemon: ")?;
        let (_, said) = said.split_once(" desc = ").unwrap_or(("", said));
        Some(said.to_lowercase())
    };
    swarm.trim_end_matches(',') == skep.trim_end_matches(',')
        || error(swarm)
            .zip(error(skep))
            .is_some_and(|(swarm, skep)| skep.contains(&swarm))
}

/// Returns the lines that only one side has, without the permitted ones. If only the order
/// differs, returns all lines of both.
pub(super) fn unlisted(swarm: &[String], skep: &[String], allowed: &[&Allowed]) -> Vec<String> {
    let only = |side: Side, here: &[String], there: &[String]| {
        let mut there = there.to_vec();
        let mut found = Vec::new();
        for line in here {
            let same = |other: &String| match side {
                Side::Swarm => means(line, other),
                Side::Skep => means(other, line),
            };
            match there.iter().position(same) {
                Some(at) => {
                    there.remove(at);
                }
                None => found.push(line.clone()),
            }
        }
        let sign = if side == Side::Swarm { '-' } else { '+' };
        let count = found.len();
        found.retain(|line| !allowed.iter().any(|allowed| allowed.allows(side, line)));
        let found: Vec<_> = found.iter().map(|line| format!("{sign} {line}")).collect();
        (count, found)
    };
    let (ours, mut found) = only(Side::Swarm, swarm, skep);
    let (theirs, others) = only(Side::Skep, skep, swarm);
    found.extend(others);
    // The order of keys in JSON is not significant.
    let is_json = swarm
        .first()
        .is_some_and(|line| ["[", "{"].contains(&line.trim()));
    // Lines that are permitted on both sides may have any order.
    let may_be = |side, line: &str| allowed.iter().any(|allowed| allowed.allows(side, line));
    let are_same = swarm.iter().zip(skep).all(|(swarm, skep)| {
        means(swarm, skep) || (may_be(Side::Swarm, swarm) && may_be(Side::Skep, skep))
    });
    if ours + theirs == 0 && !is_json && !are_same {
        found.push("the order differs:".to_owned());
        found.extend(swarm.iter().map(|line| format!("- {line}")));
        found.extend(skep.iter().map(|line| format!("+ {line}")));
    }
    found
}

#[test]
fn only_listed_differences_are_allowed() {
    let lines = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
    let allowed: Vec<_> = ["- a*c", "+? x"].map(|t| Allowed::parse(t).unwrap()).into();
    let all: Vec<&Allowed> = allowed.iter().collect();
    let chance: Vec<_> = ["-? a*", "+? a*"]
        .map(|t| Allowed::parse(t).unwrap())
        .into();
    let chance: Vec<&Allowed> = chance.iter().collect();
    let differ = |swarm: &str, skep: &str| unlisted(&lines(swarm), &lines(skep), &all);
    assert!(differ("same\nabc", "same\nx").is_empty());
    assert_eq!(differ("same\nabd", "same"), ["- abd"]);
    assert_eq!(differ("same", "same\nsame"), ["+ same"]);
    assert_eq!(differ("one\ntwo", "two\none").len(), 5);
    assert!(unlisted(&lines("abc\nax"), &lines("ax\nabc"), &chance).is_empty());
    let error = |text: &str| format!("stderr: Error response from daemon: {text}");
    let (short, long) = (
        "rpc error: code = A desc = no name",
        "rpc error: code = B desc = x: no name (say one)",
    );
    assert!(differ(&error(short), &error(long)).is_empty());
    assert!(!differ(&error(long), &error(short)).is_empty());
    assert!(!allowed[0].is_idle() && !allowed[1].is_idle());
    assert!(Allowed::parse("- never").unwrap().is_idle());
}
