//! Environment variables of a container, and references to them: `$(NAME)`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use skep_proto::Result;
use skep_compose::import::file::Text;

use super::Import;
use super::allowance::Allowance;
use super::data::Kind;
use super::pod::Common;
use super::types::{Container, KeyRef, Meta, Source, Variables, Words};

/// Value of a variable as written to the stack file, and its literal value if that is known before
/// the container runs.
#[derive(Debug, Clone)]
struct Variable {
    text: Text,
    plain: Option<String>,
}

impl Variable {
    fn plain(text: &str) -> Self {
        Self {
            text: Text::of_environment(text),
            plain: Some(text.to_owned()),
        }
    }

    /// Creates a variable's value from a Go template that the worker expands.
    fn template(text: &str) -> Self {
        Self {
            text: text.into(),
            plain: None,
        }
    }
}

/// Environment variables; each may refer to those defined before it.
#[derive(Debug)]
pub struct Environment<'a> {
    known: BTreeMap<String, Variable>,
    allowance: &'a Allowance<'a>,
}

impl<'a> Environment<'a> {
    fn new(allowance: &'a Allowance<'a>) -> Self {
        Self {
            known: BTreeMap::new(),
            allowance,
        }
    }

    /// Returns the variables for the service's `environment`.
    pub fn texts(&self) -> BTreeMap<String, Text> {
        let known = self.known.iter();
        known
            .map(|(name, value)| (name.clone(), value.text.clone()))
            .collect()
    }

    /// Expands the variables in an argument; also returns the names that cannot be expanded.
    pub fn word(&self, text: &str) -> Result<(Text, Vec<String>)> {
        let mut out = String::new();
        let mut unknown = Vec::new();
        for piece in pieces(text) {
            let next: Cow<'_, str> = match &piece {
                Piece::Text(text) => text.into(),
                Piece::Name(name) => match self.known.get(name).and_then(|k| k.plain.as_ref()) {
                    Some(value) => value.into(),
                    None => {
                        unknown.push(name.clone());
                        format!("$({name})").into()
                    }
                },
            };
            self.allowance.take(next.len())?;
            out.push_str(&next);
        }
        Ok((out.into(), unknown))
    }

    fn set(&mut self, name: &str, value: Variable) {
        self.known.insert(name.to_owned(), value);
    }

    fn value(&self, text: &str) -> Result<Variable> {
        let mut made = Variable::plain("");
        for piece in pieces(text) {
            let next = match &piece {
                Piece::Text(text) => Cow::Owned(Variable::plain(text)),
                Piece::Name(name) => match self.known.get(name) {
                    Some(value) => Cow::Borrowed(value),
                    None => Cow::Owned(Variable::plain(&format!("$({name})"))),
                },
            };
            self.allowance.take(next.text.as_str().len())?;
            made.plain = made.plain.zip(next.plain.as_deref()).map(|(a, b)| a + b);
            made.text = made.text.followed_by(&next.text);
        }
        Ok(made)
    }
}

enum Piece {
    Text(String),
    Name(String),
}

/// Splits a text at `$(NAME)`; `$$` is a literal dollar sign, and any other one stays as it is.
fn pieces(text: &str) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut plain = String::new();
    let mut rest = text;
    // After the last `)`, each `$(` would look through the rest in vain.
    let mut is_closed = true;
    while let Some((before, after)) = rest.split_once('$') {
        plain.push_str(before);
        let inside = after.strip_prefix('(').filter(|_| is_closed);
        let name = inside.and_then(|inside| inside.split_once(')'));
        is_closed &= inside.is_none() || name.is_some();
        if let Some(after) = after.strip_prefix('$') {
            plain.push('$');
            rest = after;
        } else if let Some((name, after)) = name {
            pieces.push(Piece::Text(std::mem::take(&mut plain)));
            pieces.push(Piece::Name(name.to_owned()));
            rest = after;
        } else {
            plain.push('$');
            rest = after;
        }
    }
    plain.push_str(rest);
    pieces.push(Piece::Text(plain));
    pieces
}

impl Import {
    /// Converts the variables of a container. Its pod supplies names and labels for field references.
    pub(super) fn environment<'a>(
        &mut self,
        common: &'a Common<'_>,
        of: &Container,
    ) -> Result<Environment<'a>> {
        let (who, pod) = (common.who, &common.pod.metadata);
        let mut environment = Environment::new(&common.allowance);
        for from in &of.env_from {
            self.all_of(who, from, &mut environment)?;
        }
        for variable in &of.env {
            let value = match &variable.value_from {
                None => Some(environment.value(&variable.value)?),
                Some(source) => {
                    let found = self.value_from(who, pod, &variable.name, source);
                    let text = found.as_ref().map_or("", |found| found.text.as_str());
                    common.allowance.take(text.len())?;
                    found
                }
            };
            if let Some(value) = value {
                let text = value.text.as_str();
                let own = format!(".{}.svc", pod.namespace);
                if text.contains(".svc") && (pod.namespace.is_empty() || !text.contains(&own)) {
                    let text = "variables refer to services as NAME.NAMESPACE.svc: such names resolve to \
                         services in the stack NAMESPACE, and only for tasks on that stack's \
                         network";
                    self.remarks.say(who, text);
                }
                environment.set(&variable.name, value);
            }
        }
        Ok(environment)
    }

    fn all_of(&mut self, who: &str, from: &Variables, into: &mut Environment<'_>) -> Result<()> {
        let found = [
            (Kind::Config, &from.config_map_ref),
            (Kind::Secret, &from.secret_ref),
        ];
        for (kind, named) in found {
            let Some(named) = named else { continue };
            let Some(contents) = self.shelf.get(kind, &named.name) else {
                if !*named.optional {
                    let text = format!(
                        "{} {} is not in the file: add its values to environment",
                        kind.word(),
                        named.name
                    );
                    self.remarks.say(who, text);
                }
                continue;
            };
            for (key, value) in &*contents {
                let length = from.prefix.len() + key.len() + value.len();
                into.allowance.take(length)?;
                let name = format!("{}{key}", from.prefix);
                into.set(&name, Variable::plain(&String::from_utf8_lossy(value)));
            }
            self.note_secret(who, kind);
        }
        Ok(())
    }

    fn value_from(&mut self, who: &str, pod: &Meta, name: &str, from: &Source) -> Option<Variable> {
        if let Some(field) = &from.field_ref {
            let made = field_of(pod, &field.field_path);
            if made.is_none() {
                let text = format!(
                    "the variable {name} is left out: no placeholder stands for {}",
                    field.field_path
                );
                self.remarks.say(who, text);
            }
            return made;
        }
        let (kind, key) = match (&from.config_map_key_ref, &from.secret_key_ref) {
            (Some(key), _) => (Kind::Config, key),
            (_, Some(key)) => (Kind::Secret, key),
            _ => return None,
        };
        self.value_of(who, name, kind, key)
    }

    fn value_of(&mut self, who: &str, name: &str, kind: Kind, key: &KeyRef) -> Option<Variable> {
        let contents = self.shelf.get(kind, &key.name);
        let found = contents.as_ref().and_then(|c| c.get(&*key.key));
        if let Some(value) = found {
            let value = Variable::plain(&String::from_utf8_lossy(value));
            self.note_secret(who, kind);
            return Some(value);
        }
        if *key.optional {
            return None;
        }
        let text = Text::variable(name);
        let remark = format!(
            "{} {} has no {} in the file: give it as {} when you deploy",
            kind.word(),
            key.name,
            key.key,
            text.as_str()
        );
        self.remarks.say(who, remark);
        Some(Variable { text, plain: None })
    }

    fn note_secret(&mut self, who: &str, kind: Kind) {
        if kind == Kind::Secret {
            let text = "environment has secrets in it, which skep service inspect shows: as files \
                        (secrets:) nobody sees them";
            self.remarks.say(who, text);
        }
    }
}

/// Resolves a field reference of the downward API.
fn field_of(pod: &Meta, path: &str) -> Option<Variable> {
    let of = |words: &Words, key: &str| words.get(key).map(|value| Variable::plain(value));
    let keyed = |scope: &str| path.strip_prefix(scope)?.strip_suffix("']");
    if let Some(key) = keyed("metadata.labels['") {
        return of(&pod.labels, key);
    }
    if let Some(key) = keyed("metadata.annotations['") {
        return of(&pod.annotations, key);
    }
    Some(match path {
        "metadata.name" => Variable::template("{{.Task.Name}}"),
        "metadata.uid" => Variable::template("{{.Task.ID}}"),
        "spec.nodeName" => Variable::template("{{.Node.Hostname}}"),
        "metadata.namespace" => match &*pod.namespace {
            "" => Variable::plain("default"),
            space => Variable::plain(space),
        },
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_stand_in_others_and_in_commands() {
        let allowance = Allowance::new("Pod p");
        let mut environment = Environment::new(&allowance);
        environment.set("A", environment.value("one").unwrap());
        environment.set("ID", Variable::template("{{.Task.ID}}"));
        let value = environment.value("$(A)/$$(A)/$(NO)/$5 {{x}} $(ID)");
        environment.set("B", value.unwrap());
        assert_eq!(
            environment.texts()["B"].as_str(),
            "one/$$(A)/$$(NO)/$$5 {{\"{{\"}}x}} {{.Task.ID}}"
        );
        let (word, unknown) = environment.word("-a=$(A) $(ID) {{y}} $(A $(").unwrap();
        assert_eq!(word.as_str(), "-a=one $$(ID) {{y}} $$(A $$(");
        assert_eq!(unknown, ["ID"]);
    }

    #[test]
    fn variables_that_double_each_other_are_refused() {
        let allowance = Allowance::new("Pod p");
        let mut environment = Environment::new(&allowance);
        environment.set("A", environment.value("0123456789abcdef").unwrap());
        let refused = (0..40).find_map(|_| match environment.value("$(A)$(A)") {
            Ok(value) => {
                environment.set("A", value);
                None
            }
            Err(error) => Some(error),
        });
        assert_eq!(refused.unwrap().field, "Pod p");
        let words = "$(A)".repeat(40);
        assert!(environment.word(&words).is_err(), "arguments count as well");
    }
}
