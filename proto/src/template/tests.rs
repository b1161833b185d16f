//! Tests templates that Swarm's users write, with typical mistakes.

use super::*;

fn facts() -> TemplateContext {
    TemplateContext {
        service_id: "s1".into(),
        service_name: "web".into(),
        service_labels: [("zone".into(), "eu".into()), ("a.b/c".into(), "x".into())].into(),
        node_id: "n1".into(),
        hostname: "host-a".into(),
        architecture: "x86_64".into(),
        os: "linux".into(),
        task_id: "t1".into(),
        task_name: "web.3.t1".into(),
        slot: "3".into(),
    }
}

struct Task;

impl ContentSource for Task {
    fn secret(&self, target: &str) -> Option<Vec<u8>> {
        match target {
            "key" => Some(b"hunter2".to_vec()),
            "raw" => Some(vec![0xff, 0xfe]),
            _ => None,
        }
    }
    fn config(&self, target: &str) -> Option<Vec<u8>> {
        (target == "site").then(|| b"[site]".to_vec())
    }
    fn env(&self, name: &str) -> Option<String> {
        (name == "MODE").then(|| "fast".to_owned())
    }
}

fn file(text: &str) -> Result<String, TemplateError> {
    expand_file(text.as_bytes(), &facts(), Rc::new(Task))
        .map(|bytes| String::from_utf8(bytes).unwrap())
}

#[test]
fn swarm_placeholders_are_expanded() {
    for (text, filled) in [
        ("plain }} text", "plain }} text"),
        ("{{.Service.ID}}/{{.Service.Name}}", "s1/web"),
        ("{{.Node.ID}} {{ .Node.Hostname }}", "n1 host-a"),
        (
            "{{.Node.Platform.OS}}-{{.Node.Platform.Architecture}}",
            "linux-x86_64",
        ),
        (
            "{{.Task.ID}} {{.Task.Name}} {{.Task.Slot}} {{.Task.Index}}",
            "t1 web.3.t1 3 2",
        ),
        (r#"{{index .Service.Labels "zone"}}"#, "eu"),
        (r#"{{index .Service.Labels "a.b/c"}}"#, "x"),
        ("[{{index .Service.Labels `none`}}]", "[]"),
        ("{{.Service.Labels.zone}}", "eu"),
        (r#"{{join "-" .Service.Name .Task.Slot "x"}}"#, "web-3-x"),
        ("a {{- .Node.ID -}} b", "an1b"),
        (
            r#"{{if eq .Task.Slot "3"}}third{{else}}other{{end}}"#,
            "third",
        ),
        ("{{with .Node}}{{.Hostname}}{{end}}", "host-a"),
        (
            "{{range $k, $v := .Service.Labels}}{{$k}}={{$v}};{{end}}",
            "a.b/c=x;zone=eu;",
        ),
        ("{{printf \"%05s|%q\" .Task.Slot .Node.ID}}", "00003|\"n1\""),
        ("{{/* said to nobody */}}x", "x"),
    ] {
        assert_eq!(expand(text, &facts()).as_deref(), Ok(filled), "{text}");
    }
}

#[test]
fn error_reports_its_position() {
    for (text, line, word) in [
        ("{{.Node.Hostname", 1, "unclosed"),
        ("a\nb {{.Task.Color}}", 2, "Color"),
        ("{{.Nodes.ID}}", 1, "Nodes"),
        ("{{}}", 1, "missing value"),
        ("x\n\n{{ frobnicate .Task.ID }}", 3, "frobnicate"),
        ("{{if .Task.ID}}", 1, "EOF"),
        ("{{secret \"key\"}}", 1, "secret"),
        ("{{.Service.Labels.none}}", 1, "label"),
        ("{{join}}", 1, "join"),
    ] {
        let fault = expand(text, &facts()).unwrap_err();
        assert_eq!(fault.line, line, "{text}: {fault}");
        assert!(
            fault
                .to_string()
                .to_lowercase()
                .contains(&word.to_lowercase()),
            "{text}: {fault}"
        );
        if word != "label" {
            assert_eq!(validate_field(text).unwrap_err().line, line);
        }
    }
}

#[test]
fn files_may_read_secrets_configs_and_variables() {
    assert_eq!(
        file(r#"{{config "site"}} key={{secret "key"}} mode={{env "MODE"}}{{env "NONE"}}"#)
            .unwrap(),
        "[site] key=hunter2 mode=fast"
    );
    assert_eq!(file("no placeholder"), Ok("no placeholder".into()));
    let fault = file("one\n{{config \"none\"}}").unwrap_err();
    assert_eq!(fault.line, 2);
    assert!(fault.message.contains("none"), "{fault}");
    assert_eq!(
        validate_file(br#"{{secret "whatever"}} {{.Task.Slot}}"#),
        Ok(())
    );
    assert_eq!(validate_file(b"{{.Nope}}").unwrap_err().line, 1);
    assert_eq!(validate_file(b"a\nb\xff").unwrap_err().line, 2);
}

#[test]
fn errors_do_not_leak_secrets() {
    for text in [
        r#"{{index (secret "key") "hunter"}}"#,
        r#"{{index .Service.Labels (secret "key") 1 2}}"#,
        r#"{{secret "raw"}}"#,
    ] {
        let fault = file(text).unwrap_err();
        assert!(!fault.to_string().contains("hunter"), "{fault}");
    }
}

#[test]
fn template_resource_use_is_limited() {
    let loops = "{{range 9000}}{{range 9000}}{{end}}{{end}}";
    assert!(expand(loops, &facts()).is_err());
    let large = "{{range 9000}}".to_owned() + &"x".repeat(1000) + "{{end}}";
    assert!(expand(&large, &facts()).is_err());
    let deep = format!("{}1{}", "{{if ".repeat(5000), "}}".repeat(5000));
    assert!(expand(&deep, &facts()).is_err());
    let recursive = "{{define \"r\"}}{{template \"r\" .}}{{end}}{{template \"r\" .}}";
    assert!(expand(recursive, &facts()).is_err());
}

#[test]
fn nesting_is_limited_to_protect_the_parser_stack() {
    let nested = |before: &str, depth: usize| {
        format!("{before}{}1{}}}}}", "(".repeat(depth), ")".repeat(depth))
    };
    let chain = |before: &str, count: usize| {
        let more = "{{else if(eq 1 2)}}b".repeat(count);
        format!("{before}{{{{if(eq 1 2)}}}}a{more}{{{{else}}}}1{{{{end}}}}")
    };
    assert_eq!(expand(&nested("{{", 30), &facts()).unwrap(), "1");
    assert_eq!(expand(&chain("", 90), &facts()).unwrap(), "1");
    assert_eq!(expand(&chain("", 90).repeat(5), &facts()).unwrap(), "11111");
    let plain = "(".repeat(50_000) + "{{1}}";
    assert_eq!(
        expand(&plain, &facts()).unwrap(),
        plain.replace("{{1}}", "1")
    );
    for text in [
        nested("{{", 50_000),
        nested("{{/* \" */}}{{- \"}}\" ", 50_000),
        nested("{{`\\` ", 50_000),
        nested("{{'\"' ", 50_000),
        nested("{{\"\\\"\" ", 50_000),
        "{{(\")\" ".to_owned() + &"(\")\" ".repeat(50_000),
        chain("", 50_000),
        chain(&chain("{{if 1}}", 60), 60).replace("{{end}}", "") + &"{{end}}".repeat(3),
    ] {
        let fault = validate_field(&text).unwrap_err();
        assert_eq!(
            fault.message,
            "the template is nested too deeply",
            "{}",
            &text[..30]
        );
    }
}

#[test]
fn numeric_character_escapes_are_supported() {
    for (text, expanded) in [
        (r#"{{"\x41bcdef\x42"}}"#, "AbcdefB"),
        (r#"{{"\xc3\xa9é\u00e9t\U0001F41D."}}"#, "ééét🐝."),
        (r#"a\x1{{"\x22\x5c\x0a\x27"}}{{"\x5c"}}"#, "a\\x1\"\\\n'\\"),
        (r"{{`C:\users\`}}", r"C:\users\"),
        (r#"{{/* "\x1 */}}{{"\t\""}}{{"é\u00e9"}}"#, "\t\"éé"),
    ] {
        assert_eq!(expand(text, &facts()).unwrap(), expanded, "{text}");
    }
    for text in [
        r#"{{"\x1"}}"#,
        r#"{{"\x"w"}}"#,
        r#"{{"\xff"}}"#,
        r#"{{"\x4é"}}"#,
        r#"{{"\uD83D"}}"#,
        r"{{'\U1'}}",
    ] {
        let fault = validate_field(text).unwrap_err();
        assert!(fault.message.contains("invalid numeric escape"), "{fault}");
    }
}

#[test]
fn many_calls_in_each_round_of_a_loop_are_cut_off() {
    let call = r#"{{len (printf "%8000d" 1)}}"#;
    let busy = format!("{{{{range 9000}}}}{}{{{{end}}}}", call.repeat(300));
    let message = expand(&busy, &facts()).unwrap_err().message;
    assert!(message.contains("did not finish within 2s"), "{message}");

    let too_long = "template expansion timed out";
    let allowance = SharedValidationBudget::begin();
    assert_eq!(validate_field("{{.Task.Slot}}"), Ok(()));
    assert_eq!(validate_field(&busy).unwrap_err().message, too_long);
    let next = validate_field(r#"{{len "a"}}"#).unwrap_err();
    assert_eq!(next.message, too_long, "nothing is left");
    drop(allowance);
    assert_eq!(validate_field("{{.Task.Slot}}"), Ok(()));
}

#[test]
fn name_templates_have_tighter_limits() {
    let name = |text: &str| expand_name(text, &facts());
    assert_eq!(name("data").unwrap(), "data");
    let slot = "data-{{.Task.Slot}}";
    assert_eq!(name(slot), expand(slot, &facts()));
    for text in [
        "{{range 101}}{{end}}".to_owned(),
        r#"{{printf "%1025d" 1}}"#.to_owned(),
        "{{1}}".to_owned() + &"x".repeat(4 << 10),
    ] {
        assert!(expand(&text, &facts()).is_ok(), "{text}");
        assert!(name(&text).is_err(), "{text}");
    }
}

#[test]
fn validation_is_cheaper_than_expansion() {
    for text in [
        r#"{{range 100}}{{len (printf "%9000d" 1)}}{{end}}"#,
        "{{range 9000}}{{end}}{{range 9000}}{{end}}",
    ] {
        assert!(expand(text, &facts()).is_ok(), "{text}");
        assert!(validate_field(text).is_err(), "{text}");
        assert!(validate_file(text.as_bytes()).is_err(), "{text}");
    }
}

#[test]
fn any_text_is_expanded_or_rejected() {
    let alphabet = [
        "{{", "}}", ".", "Task", "ID", "\"", "`", "(", ")", "|", "if ", "end", "range ", "$x",
        ":=", "index ", " ", "-", "9", "\n", "é", "secret ", "printf ", "%!d",
    ];
    let mut state = 7u64;
    for _ in 0..5_000 {
        let mut text = String::new();
        for _ in 0..12 {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            text.push_str(alphabet[usize::try_from(state >> 33).unwrap() % alphabet.len()]);
        }
        let _ = expand(&text, &facts());
        let _ = file(&text);
    }
}
