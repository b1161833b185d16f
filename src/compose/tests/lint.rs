//! Tests of the warnings about mistakes that leave a file valid.

use super::*;

fn warnings(text: &str) -> Vec<String> {
    loaded(&[("c.yaml", text)], &["c.yaml"]).unwrap().warnings
}

fn service(line: &str) -> String {
    format!("services:\n  web:\n    {line}\n    image: a\n")
}

#[test]
fn misplaced_or_misspelled_extension_is_located() {
    for (line, warning) in [
        (
            "deploy: {x-skep: {schedule: '@daily'}}",
            "deploy.x-skep is ignored: x-skep belongs directly under a service",
        ),
        (
            "volumes: [{target: /a, x-skep: {backup: '@daily'}}]",
            "volumes[0].x-skep is ignored: x-skep belongs under a volume in the top-level \
             volumes section",
        ),
        (
            "x-skpe: {canary: 1}",
            "x-skpe is ignored: did you mean x-skep?",
        ),
        (
            "x-SKEP: {canry: 1}",
            "x-SKEP is ignored: did you mean x-skep?",
        ),
        (
            "x-skep-canary: 1",
            "x-skep-canary is ignored: did you mean x-skep?",
        ),
    ] {
        assert_eq!(
            warnings(&service(line)),
            [format!("c.yaml:3: services.web.{warning}")]
        );
    }
    for text in [
        "x-skep: {canary: 1}",
        "networks: {a: {x-skep: {vip: 10.0.0.9}}}",
    ] {
        assert_eq!(warnings(text).len(), 1, "{text}");
    }
}

#[test]
fn other_extensions_and_anchors_get_no_warning() {
    let anchors = "x-skep: &own {canary: 1}\nx-skep-base: {restart: always}\n";
    for text in [
        format!("{anchors}{}", service("x-skep: *own")),
        service("x-skip: true"),
        service("x-scale: {schedule: daily}"),
        service("environment: ['Logging:Level=info', 'URL=http://a b', BARE, '']"),
    ] {
        assert_eq!(warnings(&text), [""; 0], "{text}");
    }
}

#[test]
fn item_without_equals_sign_is_reported_without_value() {
    for line in [
        "environment: ['MODE: hunter2']",
        "environment: ['MODE:hunter2']",
        "environment: ['MODE = hunter2']",
        "environment: ['MODE: a=hunter2']",
        "labels: {MODE=hunter2}",
        "deploy: {labels: ['MODE: hunter2']}",
        "build: {args: ['MODE hunter2']}",
        "sysctls: ['MODE: hunter2']",
    ] {
        let said = warnings(&service(line)).join("\n");
        assert!(
            said.starts_with("c.yaml:3: services.web."),
            "{line}: {said}"
        );
        assert!(
            said.contains("MODE=VALUE") && !said.contains("hunter2"),
            "{said}"
        );
    }
    assert!(!config(&service("environment: ['MODE: fast']")).contains("MODE"));
}
