//! Tests that errors name the file, line and key, and suggest a fix.

use super::*;

#[test]
fn non_ascii_whitespace_is_reported() {
    let error = loaded(
        &[("c.yaml", "name: a\nservices:\u{a0}{}\nx-a: 1\n")],
        &["c.yaml"],
    );
    let error = error.unwrap_err();
    assert!(error.hint.contains("U+00A0"), "{error:?}");
}

#[test]
fn error_reports_its_line_and_key() {
    let web = |line: &str| format!("services:\n  web:\n    image: nginx\n    {line}\n");
    for (line, words) in [
        ("prots: [80]", "services.web.prots: unknown key"),
        ("ports: 80", "expected a list"),
        ("ports: [{published: 80}]", "target is missing"),
        (
            "ports: [{target: 80, mode: both}]",
            "not one of ingress, host",
        ),
        ("deploy: {replicas: many}", "expected a whole number"),
        ("deploy: {replicas: -1}", "not a valid number for this key"),
        ("deploy: {mode: all}", "not one of replicated, global"),
        (
            "deploy: {mode: global, replicas: 2}",
            "replicas can only be used",
        ),
        (
            "deploy: {update_config: {order: first}}",
            "not one of stop-first, start-first",
        ),
        ("deploy: {resources: {limits: {memory: lots}}}", "512m"),
        (
            "deploy: {resources: {reservations: {devices: [{capabilities: [tpu]}]}}}",
            "only GPUs",
        ),
        ("environment: [=1]", "expected KEY=value"),
        (
            "environment: {A: [1]}",
            "expected a string or number, got a list",
        ),
        ("command: \"sh -c 'x\"", "unterminated single quote"),
        (
            "healthcheck: {test: [curl, x]}",
            "must start with NONE, CMD, CMD-SHELL, HTTP or TCP",
        ),
        ("healthcheck: {interval: 5}", "the unit is missing"),
        ("volumes: [\"data:/data\"]", "unknown volume \"data\""),
        ("volumes: [\"a:b:c:d\"]", "too many parts"),
        ("volumes: [\"/a:/b:rww\"]", "did you mean rw?"),
        (
            "volumes: [{type: nfs, target: /x}]",
            "expected bind, volume or tmpfs",
        ),
        (
            "volumes: [{type: tmpfs, target: /x, volume: {nocopy: true}}]",
            "requires type: volume",
        ),
        ("secrets: [key]", "unknown name \"key\""),
        ("secrets: [{source: key, mode: \"999\"}]", "octal"),
        ("tty: maybe", "expected true or false"),
        ("depends_on: [db]", "unknown service \"db\""),
        ("restart: often", "not one of no, always"),
        ("env_file: ./none.env", "none.env"),
        ("memswap_limit: 1g", "requires a memory limit"),
        ("security_opt: [secomp=x]", "did you mean seccomp?"),
        ("init: !include x", "unknown tag !include"),
        ("gpus: some", "expected a number or all"),
        ("platform: amd64", "linux/amd64"),
    ] {
        let error = refused(&web(line));
        assert!(error.message.contains(words), "{line}: {error}");
        assert_eq!(error.field, "c.yaml:4", "{line}: {error}");
    }
    let hint = refused(&web("prots: [80]")).hint;
    assert_eq!(hint, "did you mean ports?");
    let hint = refused(&web("mine: 1")).hint;
    assert_eq!(hint, "custom keys must start with x-");
}

#[test]
fn yaml_syntax_error_reports_its_line() {
    for (text, line) in [
        ("services:\n  web: [\n", "c.yaml:"),
        (
            "services:\n  web:\n    image: a\n    image: b\n",
            "c.yaml:4",
        ),
        ("services:\n  web:\n    image: *nothing\n", "c.yaml:3"),
        ("- a\n", "c.yaml"),
    ] {
        let error = refused(text);
        assert!(error.field.starts_with(line), "{text}: {error}");
    }
}

#[test]
fn section_error_names_the_missing_key() {
    for (text, words) in [
        ("", "no active service"),
        (
            "services: {a: {image: x, depends_on: {b: {condition: healthy}}}, b: {image: x}}",
            "not one of service_started",
        ),
        ("services: {web: {command: x}}", "image is missing"),
        (
            "services: {a: {image: x, depends_on: [b]}, b: {image: x, depends_on: [a]}}",
            "cycle",
        ),
        (
            "services: {a: {image: x}}\nconfigs: {c: {}}",
            "has no content",
        ),
        (
            "services: {a: {image: x}}\nconfigs: {c: {content: a, file: b}}",
            "file and content",
        ),
        (
            "services: {a: {image: x}}\nsecrets: {c: {environment: NO}}",
            "NO is not set",
        ),
        (
            "services: {a: {image: x}}\nsecrets: {c: {file: ./no}}",
            "/srv/app/no",
        ),
        (
            "services: {a: {image: x}}\nsecrets: {c: {file: ./no, external: true}}",
            "cannot be set on an external",
        ),
        (
            "services: {a: {image: x}}\nconfigs: {c: {content: \"\"}}",
            "content is empty",
        ),
    ] {
        let error = refused(text);
        assert!(error.message.contains(words), "{text}: {error}");
    }
}
