//! Template functions that Docker's client adds to Go's built-in ones.

use gtmpl_ng::{Func, FuncError, Value};

use super::value::to_json;

/// Template functions for rows and whole objects.
pub(super) const ROWS: &[(&str, Func)] = &[
    ("json", to_json_string),
    ("join", join_list),
    ("upper", uppercase_string),
    ("lower", lowercase_string),
    ("title", title_case_string),
    ("split", split_string),
    ("pad", pad_string),
    ("truncate", truncate_string),
];

/// Returns the functions for the header line: all but `pad` return their first argument unchanged.
pub(super) fn header_functions() -> Vec<(&'static str, Func)> {
    let mut functions = ROWS.to_vec();
    for (_, function) in functions.iter_mut().filter(|(name, _)| *name != "pad") {
        *function = first_arg;
    }
    functions
}

/// Maximum padding, so that a typing error does not flood the terminal.
const PAD_MAX: usize = 1_000;

fn first_arg(args: &[Value]) -> Result<Value, FuncError> {
    args.first()
        .cloned()
        .ok_or_else(|| FuncError::AtLeastXArgs("function".into(), 1))
}

fn string_arg(name: &str, args: &[Value], at: usize) -> Result<String, FuncError> {
    match args.get(at) {
        Some(value) => Ok(value.to_string()),
        None => Err(FuncError::ExactlyXArgs(name.to_owned(), at + 1)),
    }
}

fn usize_arg(name: &str, args: &[Value], at: usize) -> Result<usize, FuncError> {
    match args.get(at) {
        Some(Value::Number(n)) => n
            .as_u64()
            .and_then(|n| usize::try_from(n).ok())
            .ok_or_else(|| FuncError::Generic(format!("{name}: {n} is not a valid count"))),
        Some(other) => Err(FuncError::Generic(format!(
            "{name}: {other} is not a number"
        ))),
        None => Err(FuncError::ExactlyXArgs(name.to_owned(), at + 1)),
    }
}

fn to_json_string(args: &[Value]) -> Result<Value, FuncError> {
    let value = first_arg(args)?;
    Ok(Value::String(to_json(&value).to_string()))
}

fn join_list(args: &[Value]) -> Result<Value, FuncError> {
    let separator = string_arg("join", args, 1)?;
    match args.first() {
        Some(Value::Array(items)) => {
            let items: Vec<String> = items.iter().map(ToString::to_string).collect();
            Ok(Value::String(items.join(&separator)))
        }
        Some(Value::Nil | Value::NoValue) => Ok(Value::String(String::new())),
        Some(other) => Err(FuncError::Generic(format!("join: {other} is not a list"))),
        None => Err(FuncError::ExactlyXArgs("join".into(), 2)),
    }
}

fn uppercase_string(args: &[Value]) -> Result<Value, FuncError> {
    Ok(Value::String(string_arg("upper", args, 0)?.to_uppercase()))
}

fn lowercase_string(args: &[Value]) -> Result<Value, FuncError> {
    Ok(Value::String(string_arg("lower", args, 0)?.to_lowercase()))
}

fn title_case_string(args: &[Value]) -> Result<Value, FuncError> {
    let mut begins = true;
    let mut titled = String::new();
    for c in string_arg("title", args, 0)?.chars() {
        if begins {
            titled.extend(c.to_uppercase());
        } else {
            titled.push(c);
        }
        begins = !c.is_alphanumeric();
    }
    Ok(Value::String(titled))
}

fn split_string(args: &[Value]) -> Result<Value, FuncError> {
    let (whole, separator) = (string_arg("split", args, 0)?, string_arg("split", args, 1)?);
    let parts = whole.split(separator.as_str()).map(Value::from);
    Ok(Value::Array(parts.collect()))
}

fn pad_string(args: &[Value]) -> Result<Value, FuncError> {
    let middle = string_arg("pad", args, 0)?;
    let (before, after) = (usize_arg("pad", args, 1)?, usize_arg("pad", args, 2)?);
    if middle.is_empty() {
        return Ok(Value::String(middle));
    }
    let [before, after] = [before, after].map(|n| " ".repeat(n.min(PAD_MAX)));
    Ok(Value::String(format!("{before}{middle}{after}")))
}

fn truncate_string(args: &[Value]) -> Result<Value, FuncError> {
    let whole = string_arg("truncate", args, 0)?;
    let length = usize_arg("truncate", args, 1)?;
    Ok(Value::String(whole.chars().take(length).collect()))
}
