//! Splits words as a shell does, for `--entrypoint` and `--args`.

use skep_proto::names::NamedEnum;
use skep_proto::v1::PlacementStrategy;

use super::ParseResult;

/// Splits at whitespace. Single and double quotes, backslashes and line continuations work as
/// in a shell; nothing is expanded.
pub fn split_shell_words(text: &str) -> ParseResult<Vec<String>> {
    let text = text.replace("\r\n", "\n");
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            ' ' | '\t' | '\n' => words.extend(word.take()),
            '\'' => {
                let word = word.get_or_insert_default();
                loop {
                    match chars.next().ok_or("unterminated single quote")? {
                        '\'' => break,
                        c => word.push(c),
                    }
                }
            }
            '"' => {
                let word = word.get_or_insert_default();
                loop {
                    match chars.next().ok_or("unterminated double quote")? {
                        '"' => break,
                        '\\' => match chars.next().ok_or("unterminated double quote")? {
                            '\n' => {}
                            c @ ('"' | '\\' | '$' | '`') => word.push(c),
                            c => word.extend(['\\', c]),
                        },
                        c => word.push(c),
                    }
                }
            }
            '\\' => match chars.next().ok_or("unexpected trailing backslash")? {
                '\n' => {}
                c => word.get_or_insert_default().push(c),
            },
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    Ok(words)
}

/// Parses `spread`, `binpack`, or `default` for no preference.
pub fn parse_placement_strategy(text: &str) -> ParseResult<PlacementStrategy> {
    parse_enum_variant(text)
}

/// Parses one of the words of an enum.
pub fn parse_enum_variant<T: NamedEnum>(text: &str) -> ParseResult<T> {
    T::from_word(text).ok_or_else(|| format!("expected one of {}", T::all_words()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_split_like_a_shell() {
        let cases: [(&str, &[&str]); 9] = [
            ("", &[]),
            ("  a  b ", &["a", "b"]),
            (
                "sh -c 'echo \"hi\" there'",
                &["sh", "-c", "echo \"hi\" there"],
            ),
            (r#"a "b \" c" d"#, &["a", "b \" c", "d"]),
            (r"a\ b", &["a b"]),
            ("a '' b", &["a", "", "b"]),
            (r#""\n""#, &["\\n"]),
            ("a \\\n  --b\\\nc \\\r\n d\\\r\n", &["a", "--bc", "d"]),
            ("\"a \\\nb\"", &["a b"]),
        ];
        for (text, split) in cases {
            assert_eq!(split_shell_words(text).unwrap(), split, "{text}");
        }
        for text in ["'a", "\"a", "a\\"] {
            assert!(split_shell_words(text).is_err(), "{text}");
        }
    }
}
