//! Parser for environment files of `NAME=value` lines, in several dialects.

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::{Error, Result};

use super::interpolate;
pub use crate::compat::variables::*;

/// Dialect of an environment file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EnvFileDialect {
    /// Docker Compose's dialect, for `.env`, `env_file` and `label_file`: quotes, comments, and
    /// variables in values.
    Compose,
    /// Docker CLI's dialect, for a service's `--env-file` and `format: raw`: a value is the rest of
    /// its line.
    Plain,
    /// Dialect of Nomad's rendered templates: quotes and comments, without interpolation.
    Nomad,
}

/// Environment file to parse.
pub struct EnvFileParser<'a> {
    /// File name for errors and warnings.
    pub file: &'a str,
    /// Dialect of the file.
    pub rules: EnvFileDialect,
    /// Variables of the caller; they take precedence over those of the file.
    pub outside: &'a dyn Fn(&str) -> Option<String>,
    /// Collects warnings.
    pub warnings: &'a mut Vec<String>,
}

impl EnvFileParser<'_> {
    /// Returns names and values in their order. A name without a value takes the caller's, and is
    /// left out if there is none.
    pub fn read(mut self, text: &str) -> Result<Vec<(String, String)>> {
        let mut found: Vec<(String, String)> = Vec::new();
        let mut here = BTreeMap::new();
        let mut left = interpolate::FILLED_BYTES_MAX;
        let mut rest = text.strip_prefix('\u{feff}').unwrap_or(text);
        let mut line = 0;
        while !rest.is_empty() {
            line += 1;
            let at = line;
            let start = rest;
            let (written, after) = rest.split_once('\n').unwrap_or((rest, ""));
            rest = after;
            let written = written.strip_suffix('\r').unwrap_or(written);
            let (name, value) = self.split_line(written);
            if name.is_empty() && value.is_none() {
                continue;
            }
            if name.is_empty() || name.contains(char::is_whitespace) {
                return Err(self.error_at(at, "expected NAME=value, such as MODE=fast"));
            }
            let value = match (self.rules, value) {
                (_, None) => (self.outside)(name),
                (EnvFileDialect::Plain, Some(value)) => Some(value.to_owned()),
                (EnvFileDialect::Nomad, Some(value)) => {
                    Some(parse_nomad_value(value).map_err(|why| self.error_at(at, why))?)
                }
                (EnvFileDialect::Compose, Some(value)) if value.starts_with(['"', '\'']) => {
                    let quote = if value.starts_with('"') { '"' } else { '\'' };
                    // A quoted value may span several lines.
                    let begins = written.len() - value.len() + 1;
                    let whole = start.get(begins..).unwrap_or_default();
                    let (inside, behind) = split_quoted(whole, quote)
                        .ok_or_else(|| self.error_at(at, "unterminated quote"))?;
                    line += inside.matches('\n').count();
                    let (last, after) = behind.split_once('\n').unwrap_or((behind, ""));
                    if !matches!(last.trim_start().chars().next(), None | Some('#')) {
                        return Err(self.error_at(at, "unexpected text after the closing quote"));
                    }
                    rest = after;
                    Some(match quote {
                        '"' => self.interpolate(at, &unescape(&inside), &here, &mut left)?,
                        _ => inside,
                    })
                }
                (EnvFileDialect::Compose, Some(value)) => {
                    let value = value.split(" #").next().unwrap_or_default();
                    Some(self.interpolate(at, value.trim_end(), &here, &mut left)?)
                }
            };
            if let Some(value) = value {
                here.insert(name.to_owned(), value.clone());
                found.push((name.to_owned(), value));
            }
        }
        Ok(found)
    }

    /// Splits a line into its name and the rest; the name is empty for a blank line or a comment.
    fn split_line<'t>(&self, line: &'t str) -> (&'t str, Option<&'t str>) {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            return ("", None);
        }
        if self.rules == EnvFileDialect::Plain {
            return match line.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (line, None),
            };
        }
        let own = line.strip_prefix("export");
        let own = own.filter(|rest| rest.starts_with([' ', '\t']));
        let line = own.unwrap_or(line).trim_start();
        let between: &[char] = match self.rules {
            EnvFileDialect::Compose => &['=', ':'],
            _ => &['='],
        };
        match line.split_once(between) {
            Some((name, value)) => (name.trim_end(), Some(value.trim_start())),
            None => (line.trim_end(), None),
        }
    }

    fn error_at(&self, line: usize, message: impl std::fmt::Display) -> Error {
        Error::invalid(format!("{}:{line}", self.file), message.to_string())
    }

    /// Interpolates the variables in a value; `left` are the bytes that the file may still fill in.
    fn interpolate(
        &mut self,
        line: usize,
        value: &str,
        here: &BTreeMap<String, String>,
        left: &mut usize,
    ) -> Result<String> {
        let get = |name: &str| (self.outside)(name).or_else(|| here.get(name).cloned());
        let mut unset = BTreeSet::new();
        let variables = &mut interpolate::Variables {
            get: &get,
            unset: &mut unset,
            left,
        };
        let made =
            interpolate::interpolate_text(value, variables).map_err(|e| self.error_at(line, e))?;
        self.warnings.extend(unset.into_iter().map(|name| {
            format!(
                "{}:{line}: the variable {name} is not set: defaulting to an empty string; use \
                 single quotes for a literal dollar sign",
                self.file
            )
        }));
        Ok(made)
    }
}

/// Splits at the closing quote, which is dropped.
fn split_quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let mut inside = String::new();
    let mut escaped = false;
    for (at, c) in text.char_indices() {
        match c {
            _ if escaped => {
                if c != quote {
                    inside.push('\\');
                }
                inside.push(c);
                escaped = false;
            }
            '\\' => escaped = true,
            c if c == quote => {
                let behind = text.get(at + c.len_utf8()..)?;
                return Some((inside.replace("\r\n", "\n"), behind));
            }
            c => inside.push(c),
        }
    }
    None
}

/// Resolves the C-style escapes in double quotes, such as `\n`, as Compose does.
fn unescape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        out.push_str(before);
        if let Some(digits) = after.strip_prefix('0').and_then(|rest| rest.get(..3))
            && digits.bytes().all(|digit| digit.is_ascii_digit())
            && let Ok(code) = u8::from_str_radix(digits, 8)
        {
            out.push(char::from(code));
            rest = after.get(4..).unwrap_or_default();
            continue;
        }
        let mut chars = after.chars();
        let meant = match chars.next() {
            Some('a') => "\u{7}",
            Some('b') => "\u{8}",
            Some('f') => "\u{c}",
            Some('n') => "\n",
            Some('r') => "\r",
            Some('t') => "\t",
            Some('v') => "\u{b}",
            // The dollar sign stays escaped, so that interpolation gives a literal one.
            Some('$') => "$$",
            Some('"') => "\"",
            Some('\\') => "\\",
            _ => {
                out.push('\\');
                rest = after;
                continue;
            }
        };
        out.push_str(meant);
        rest = chars.as_str();
    }
    out.push_str(rest);
    out
}

/// Parses a value in Nomad's dialect: quoted and unquoted parts, up to a comment. Template
/// expressions are kept as they are.
fn parse_nomad_value(text: &str) -> Result<String, &'static str> {
    let mut made = String::new();
    // Length without trailing blanks, which may precede a comment.
    let mut kept = 0;
    let mut rest = text.trim();
    while let Some(c) = rest.chars().next() {
        let after = rest.get(c.len_utf8()..).unwrap_or_default();
        if let Some(length) = template_expression_len(rest) {
            let (part, after) = rest.split_at(length);
            made.push_str(part);
            rest = after;
            kept = made.len();
            continue;
        }
        rest = match c {
            '#' => break,
            '\'' => {
                let (part, after) = after.split_once('\'').ok_or("unterminated quote")?;
                made.push_str(part);
                after
            }
            '"' => {
                let end = find_closing_quote(after).ok_or("unterminated quote")?;
                let (part, after) = after.split_at(end);
                let json = serde_json::from_str(&format!("\"{part}\""));
                made.push_str(&match json {
                    Ok(text) => text,
                    Err(_) if part.contains("{{") => part.to_owned(),
                    Err(_) => {
                        return Err(
                            "a \\ inside double quotes must start a valid JSON escape sequence",
                        );
                    }
                });
                after.get(1..).unwrap_or_default()
            }
            c => {
                made.push(c);
                if c.is_whitespace() {
                    rest = after;
                    continue;
                }
                after
            }
        };
        kept = made.len();
    }
    made.truncate(kept);
    Ok(made)
}

/// Returns the length of the template expression `{{ … }}` at the start.
fn template_expression_len(text: &str) -> Option<usize> {
    text.strip_prefix("{{")?.find("}}").map(|end| end + 4)
}

/// Returns the position of the closing double quote.
fn find_closing_quote(text: &str) -> Option<usize> {
    let mut at = 0;
    while let Some(c) = text.get(at..)?.chars().next() {
        at += match c {
            '"' => return Some(at),
            '\\' => 1 + text.get(at + 1..)?.chars().next()?.len_utf8(),
            c => template_expression_len(text.get(at..)?).unwrap_or(c.len_utf8()),
        };
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outside(name: &str) -> Option<String> {
        (name == "HOST").then(|| "h".to_owned())
    }

    fn read(rules: EnvFileDialect, text: &str) -> Result<(Vec<String>, Vec<String>)> {
        let mut warnings = Vec::new();
        let source = EnvFileParser {
            file: "e",
            rules,
            outside: &outside,
            warnings: &mut warnings,
        };
        let found = source.read(text)?.into_iter();
        let lines = found.map(|(name, value)| format!("{name}={value}"));
        Ok((lines.collect(), warnings))
    }

    #[test]
    fn compose_env_supports_quotes_comments_and_variables() {
        for (text, meant) in [
            ("\u{feff}A=1\n", "A=1"),
            ("# comment\r\n  A = two words # said\r\n", "A=two words"),
            ("export\tA=1", "A=1"),
            ("A: 1", "A=1"),
            ("A=a#b", "A=a#b"),
            ("A=#secret", "A=#secret"),
            ("A=", "A="),
            ("A=^a$", "A=^a$"),
            ("A=\"\\0101\"", "A=A"),
            ("A=\\d\"x\"", "A=\\d\"x\""),
            ("A='$B # ${' # said", "A=$B # ${"),
            ("A='it\\'s \\n'", "A=it's \\n"),
            ("A=\"x\\n\\\"$HOST\\$\\\\d\\d\"", "A=x\n\"h$\\d\\d"),
            ("A=\"a\r\nb\"\r\n", "A=a\nb"),
            ("A=${HOST}-${NO:-d}-$$5", "A=h-d-$5"),
            ("HOST\nNOWHERE", "HOST=h"),
        ] {
            let (found, warnings) = read(EnvFileDialect::Compose, text).unwrap();
            assert_eq!(found, [meant], "{text}");
            assert_eq!(warnings, [""; 0], "{text}");
        }
        let (found, warnings) =
            read(EnvFileDialect::Compose, "A=1\nB=$A$A\n\nC=pass$word").unwrap();
        assert_eq!(found, ["A=1", "B=11", "C=pass"]);
        assert!(warnings[0].starts_with("e:4: the variable word is not set"));
    }

    #[test]
    fn plain_line_is_taken_literally() {
        let text = "\u{feff}A=\"1\" # x \r\n\n # comment\n B=$A:\nHOST\nNOWHERE\nC:d=e";
        let (found, warnings) = read(EnvFileDialect::Plain, text).unwrap();
        assert_eq!(found, ["A=\"1\" # x ", "B=$A:", "HOST=h", "C:d=e"]);
        assert_eq!(warnings, [""; 0]);
    }

    #[test]
    fn nomad_concatenates_quoted_and_unquoted_parts() {
        for (text, meant) in [
            ("A='se cret'", "A=se cret"),
            ("A=\"say \\\"hi\\\"\\u00fc\\n\"", "A=say \"hi\"ü\n"),
            ("A=5 # five", "A=5"),
            ("export A = a b'c #'\"d\" ", "A=a bc #d"),
            ("A=$HOST", "A=$HOST"),
            ("A=\"{{ key \"a#\" }}\"", "A={{ key \"a#\" }}"),
            ("A={{ key \"a#\" }}x", "A={{ key \"a#\" }}x"),
        ] {
            assert_eq!(
                read(EnvFileDialect::Nomad, text).unwrap().0,
                [meant],
                "{text}"
            );
        }
    }

    #[test]
    fn error_reports_its_line() {
        for (rules, text, at) in [
            (EnvFileDialect::Compose, "A=1\n=2", "e:2"),
            (EnvFileDialect::Compose, "A=\"1\n2\"\nB=\"x", "e:3"),
            (EnvFileDialect::Compose, "A='x' y", "e:1"),
            (EnvFileDialect::Compose, "A B=1", "e:1"),
            (EnvFileDialect::Compose, "A=${B", "e:1"),
            (EnvFileDialect::Plain, "\nA =1", "e:2"),
            (EnvFileDialect::Nomad, "\n\nA='x", "e:3"),
            (EnvFileDialect::Nomad, "A=\"\\x\"", "e:1"),
        ] {
            assert_eq!(read(rules, text).unwrap_err().field, at, "{text}");
        }
    }

    #[test]
    fn exponential_variable_expansion_is_rejected() {
        let double = |n: usize| format!("A{}=$A{n}${{A{n}}}\n", n + 1);
        let text: String = (0..40).map(double).collect();
        let error = read(
            EnvFileDialect::Compose,
            &format!("A0=0123456789abcdef\n{text}"),
        )
        .unwrap_err();
        assert!(error.message.starts_with("expanding variable A"), "{error}");
    }

    #[test]
    fn parse_time_is_linear_in_file_length() {
        let text: String = (0..50_000).map(|n| format!("A{n}=$A0 {n}\n")).collect();
        let (found, _) = read(
            EnvFileDialect::Compose,
            &format!("A0=x\n{text}B=\"{text}\""),
        )
        .unwrap();
        assert_eq!(found.len(), 50_002);
    }
}
