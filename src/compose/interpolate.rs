//! Variable interpolation: `$NAME`, `${NAME}`, and the operators `:-` `-` `:?` `?` `:+` `+`. Their
//! operand may contain variables and pairs of braces. `$$` is a literal dollar sign, and so is a `$`
//! that begins no name.

use std::collections::BTreeSet;

use skep_proto::Result;

use super::tree::{Node, Value, error_at, join_path};

/// Maximum nesting depth of `${A:-${B:-…}}`.
const DEPTH_MAX: usize = 32;
/// Maximum size of all values that are filled into one file, in bytes: in an environment file, variables
/// that name each other would grow with every line.
pub const FILLED_BYTES_MAX: usize = 16 << 20;

/// Variables for interpolation.
pub struct Variables<'a> {
    /// Looks up a variable.
    pub get: &'a dyn Fn(&str) -> Option<String>,
    /// Collects variables that had neither a value nor a default.
    pub unset: &'a mut BTreeSet<String>,
    /// Bytes that may still be filled in, at first [`FILLED_BYTES_MAX`].
    pub left: &'a mut usize,
}

impl Variables<'_> {
    /// Looks up a variable.
    fn lookup(&mut self, name: &str) -> Result<Option<String>, String> {
        let found = (self.get)(name);
        let length = found.as_ref().map_or(0, String::len);
        *self.left = self.left.checked_sub(length).ok_or_else(|| {
            format!(
                "expanding variable {name} takes the interpolated text past the limit of \
                 {FILLED_BYTES_MAX} bytes; look for variables that reference each other repeatedly"
            )
        })?;
        Ok(found)
    }
}

/// Interpolates every scalar of a compose file's tree.
pub fn interpolate_tree(node: &mut Node, path: &str, variables: &mut Variables<'_>) -> Result<()> {
    match &mut node.value {
        Value::Text(written) if written.contains('$') => {
            *written =
                interpolate_text(written, variables).map_err(|e| error_at(&node.at, path, e))?;
        }
        Value::Seq(items) => {
            for (i, item) in items.iter_mut().enumerate() {
                interpolate_tree(item, &format!("{path}[{i}]"), variables)?;
            }
        }
        Value::Map(entries) => {
            for (key, entry) in entries {
                interpolate_tree(entry, &join_path(path, key), variables)?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Interpolates one text; the error says what is wrong with it.
pub fn interpolate_text(text: &str, variables: &mut Variables<'_>) -> Result<String, String> {
    interpolate_at_depth(text, variables, 0)
}

fn interpolate_at_depth(
    text: &str,
    variables: &mut Variables<'_>,
    depth: usize,
) -> Result<String, String> {
    if depth > DEPTH_MAX {
        return Err("variables are nested too deeply".into());
    }
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        out.push_str(before);
        if let Some(after) = after.strip_prefix('$') {
            out.push('$');
            rest = after;
        } else if let Some(after) = after.strip_prefix('{') {
            let (inside, after) = split_at_closing_brace(after).ok_or_else(|| {
                format!("{text:?}: unterminated ${{; use $$ for a literal dollar sign")
            })?;
            out.push_str(&interpolate_expression(inside, variables, depth)?);
            rest = after;
        } else {
            let (name, after) = split_variable_name(after);
            if name.is_empty() {
                out.push('$');
            } else {
                out.push_str(&interpolate_expression(name, variables, depth)?);
            }
            rest = after;
        }
    }
    out.push_str(rest);
    Ok(out)
}

/// Splits at the closing brace, which is dropped. Braces pair up, as in `${A:-{"n":1}}`. If one has
/// no partner, the last brace before the next variable closes, or else the last of all.
fn split_at_closing_brace(text: &str) -> Option<(&str, &str)> {
    let mut open = 1_usize;
    let paired = text.bytes().position(|byte| {
        match byte {
            b'{' => open += 1,
            b'}' => open -= 1,
            _ => {}
        }
        open == 0
    });
    let end = paired
        .or_else(|| text.split("${").next()?.rfind('}'))
        .or_else(|| text.rfind('}'))?;
    Some((text.get(..end)?, text.get(end + 1..)?))
}

fn split_variable_name(text: &str) -> (&str, &str) {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }
    let end = text.find(|c: char| c != '_' && !c.is_ascii_alphanumeric());
    text.split_at(end.unwrap_or(text.len()))
}

/// Whether the text is an unescaped password hash, such as `$2y$05$Kq…` or `admin:$apr1$7dk$Hz…`.
fn is_password_hash(text: &str) -> bool {
    let fields: Vec<&str> = text.split('$').skip(1).collect();
    let is_part = |c: char| c.is_ascii_alphanumeric() || "./+=,:@_-".contains(c);
    let is_field = |field: &&str| !field.is_empty() && field.chars().all(is_part);
    fields.len() > 1
        && fields.iter().all(is_field)
        && fields
            .iter()
            .any(|field| split_variable_name(field).0.is_empty())
}

fn interpolate_expression(
    inside: &str,
    variables: &mut Variables<'_>,
    depth: usize,
) -> Result<String, String> {
    let (name, rest) = split_variable_name(inside);
    if name.is_empty() {
        return Err(format!("${{{inside}}}: the variable name is missing"));
    }
    let empty_is_unset = rest.starts_with(':');
    let operator = rest.strip_prefix(':').unwrap_or(rest);
    let found = variables.lookup(name)?;
    let found = found.filter(|v| !(empty_is_unset && v.is_empty()));
    let mut chars = operator.chars();
    match (chars.next(), found) {
        (None, None) if !empty_is_unset => {
            variables.unset.insert(name.to_owned());
            Ok(String::new())
        }
        (None, Some(found)) if !empty_is_unset => Ok(found),
        (Some('-' | '?'), Some(found)) => Ok(found),
        // Docker Swarm takes defaults literally, and its stacks have password hashes there.
        (Some('-'), None) if is_password_hash(chars.as_str()) => Ok(chars.as_str().to_owned()),
        (Some('-'), None) => interpolate_at_depth(chars.as_str(), variables, depth + 1),
        (Some('?'), None) => {
            let why = interpolate_at_depth(chars.as_str(), variables, depth + 1)?;
            Err(match why.as_str() {
                "" => format!("required variable {name} is not set"),
                why => format!("required variable {name} is not set: {why}"),
            })
        }
        (Some('+'), Some(_)) => interpolate_at_depth(chars.as_str(), variables, depth + 1),
        (Some('+'), None) => Ok(String::new()),
        _ => Err(format!(
            "${{{inside}}}: the name can only be followed by ':-', '-', ':?', '?', ':+' or '+'"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(written: &str) -> Result<String, String> {
        let get = |name: &str| match name {
            "A" => Some("one".to_owned()),
            "EMPTY" => Some(String::new()),
            _ => None,
        };
        let mut unset = BTreeSet::new();
        let variables = &mut Variables {
            get: &get,
            unset: &mut unset,
            left: &mut 100,
        };
        interpolate_text(written, variables)
    }

    #[test]
    fn every_substitution_form_is_expanded() {
        for (written, meant) in [
            ("x", "x"),
            ("$A-$A", "one-one"),
            ("${A}b", "oneb"),
            ("$$A", "$A"),
            ("$${A}", "${A}"),
            ("${NO}", ""),
            ("${NO:-two}", "two"),
            ("${NO-two}", "two"),
            ("${EMPTY:-two}", "two"),
            ("${EMPTY-two}", ""),
            ("${A:-two}", "one"),
            ("${NO:-${EMPTY:-${A}}}!", "one!"),
            ("${A:+set}", "set"),
            ("${A+${A}s}", "ones"),
            ("${EMPTY:+set}", ""),
            ("${EMPTY+set}", "set"),
            ("${A:?needed}", "one"),
            ("${NO:-http://x:80/{y}", "http://x:80/{y"),
            ("${NO:-a$$b}", "a$b"),
            ("${NO:-$2y$05$A}", "$2y$05$A"),
            ("${NO-cost: 5$}", "cost: 5$"),
            ("${NO:-$1 of $A}", "$1 of one"),
            ("$ 5, $(id), ^a$", "$ 5, $(id), ^a$"),
            (r#"${A:-{"a":{"b":1}}}!"#, "one!"),
            ("${NO:-x/{id}/${A}}", "x/{id}/one"),
            ("${A:-{{.Task.Slot}}}-${NO:-{}}-$A", "one-{}-one"),
            ("${A:-$${B}}", "one"),
            ("${NO:-x{y} ${A}", "x{y one"),
        ] {
            assert_eq!(said(written).as_deref(), Ok(meant), "{written}");
        }
    }

    #[test]
    fn interpolation_errors_are_reported() {
        for (written, why) in [
            ("${NO:?give it}", "NO is not set: give it"),
            ("${NO?}", "NO is not set"),
            ("${EMPTY:?${A}}", "EMPTY is not set: one"),
            ("${A", "unterminated"),
            ("${}", "name is missing"),
            ("${A!}", "followed by ':-'"),
            ("${A:}", "followed by ':-'"),
        ] {
            let error = said(written).unwrap_err();
            assert!(error.contains(why), "{written}: {error}");
        }
        let deep = format!("{}x{}", "${N:-".repeat(40), "}".repeat(40));
        assert!(said(&deep).unwrap_err().contains("too deep"));
        for variable in ["$A", "${A}", "${A:-x}"] {
            assert!(said(&variable.repeat(33)).is_ok());
            let error = said(&variable.repeat(34)).unwrap_err();
            assert!(error.starts_with("expanding variable A takes"), "{error}");
        }
    }
}
