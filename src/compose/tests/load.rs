//! Tests of override files, variables, `include`, `extends` and profiles.

use super::*;

#[test]
fn the_long_form_has_one_spelling() {
    insta::assert_snapshot!(config(
        r#"
version: "3.8"
x-logging: &logging
  logging: {driver: json-file, options: {max-size: 10m, max-file: 3}}
x-common: &common
  <<: *logging
  restart: always
services:
  web:
    <<: *common
    image: nginx
    restart: "no"
    command: nginx -g 'daemon off;'
    environment: [A=1, B]
    labels: {port: 80, on: true, version: 1.10}
    ports: ["8080-8081:80-81/udp", {target: 443, published: 443, mode: host}]
    volumes: ["data:/data:ro", "./conf:/etc/app", /cache, "~/x:/x"]
    depends_on: [db]
    configs: [site, {source: site, target: /b, mode: 0440}]
    ulimits: {nofile: 1024, nproc: {soft: 1, hard: 2}}
    extra_hosts: ["a:10.0.0.1", "b=fd00::1"]
    deploy: {replicas: "2"}
  db:
    <<: [*common]
    image: "postgres:16"
    tmpfs: /run
    healthcheck: {test: pg_isready}
configs:
  site: {content: "listen $$PORT\n"}
volumes: {data: }
"#
    ));
}

#[test]
fn files_are_laid_over_each_other_by_the_rules_of_each_key() {
    let base = "
services:
  web:
    image: nginx:1
    command: [a, b]
    environment: {A: 1, B: 1}
    ports: [\"80:80\", \"81:81\"]
    volumes: [\"data:/data\", \"logs:/logs\"]
    labels: [x=1]
    dns: 1.1.1.1
    logging: {driver: json-file, options: {max-size: 1m}}
    healthcheck: {test: [CMD, a], interval: 5s}
    cap_add: [KILL]
    deploy: {replicas: 2, labels: {a: b}}
  old: {image: old}
volumes: {data: , logs: }
";
    let over = "
services:
  web:
    image: nginx:2
    command: c
    environment: [B=2, C]
    ports: [\"80:80\", !override {target: 82, published: 82}]
    volumes: [\"./d:/data\"]
    labels: !override {y: 2}
    dns: [8.8.8.8]
    logging: {driver: local}
    healthcheck: {test: b}
    cap_add: [KILL, MKNOD]
    deploy: {replicas: !reset null}
  old: !reset null
  new: {image: new}
";
    let files = [("a.yaml", base), ("b.yaml", over)];
    let merged = loaded(&files, &["a.yaml", "b.yaml"]).unwrap();
    insta::assert_snapshot!(merged.to_yaml().unwrap());
}

#[test]
fn variables_come_from_the_caller_then_from_files() {
    let text = "
name: ${STACK:-shop}
services:
  web:
    image: nginx:${TAG:?a tag is needed}
    environment: [FROM_FILE, NOWHERE, \"COST=$$5\"]
    deploy: {replicas: \"${N-3}\"}
    labels: {gone: \"${GONE}\"}
";
    let env = "TAG=one\nFROM_FILE=yes\n";
    let files = [("c.yaml", text), (".env", env), ("other.env", "TAG=two\n")];
    let load = |variables: &[(&str, &str)], env_files: &[&str]| {
        let options = Options {
            env_files: env_files.iter().map(PathBuf::from).collect(),
            ..options(&["c.yaml"])
        };
        crate::load(&paper(&files, variables), &options)
    };
    let loaded = load(&[], &[]).unwrap();
    assert_eq!(
        loaded.warnings,
        ["the variable GONE is not set: defaulting to an empty string"]
    );
    let text = loaded.to_yaml().unwrap();
    assert!(
        text.contains("image: \"nginx:one\"") || text.contains("image: nginx:one"),
        "{text}"
    );
    assert!(text.contains("FROM_FILE: \"yes\""), "{text}");
    assert!(text.contains("COST: $$5"), "{text}");
    assert!(text.contains("replicas: 3"), "{text}");
    assert_eq!(loaded.name().as_deref(), Some("shop"));
    assert!(
        load(&[("TAG", "three")], &[])
            .unwrap()
            .to_yaml()
            .unwrap()
            .contains("nginx:three")
    );
    assert!(
        load(&[], &["other.env"])
            .unwrap()
            .to_yaml()
            .unwrap()
            .contains("nginx:two")
    );
    let unfilled = Options {
        unfilled: true,
        ..options(&["c.yaml"])
    };
    let unfilled = crate::load(&paper(&files, &[]), &unfilled)
        .unwrap()
        .to_yaml()
        .unwrap();
    assert!(
        unfilled.contains("${N-3}") && unfilled.contains("$$5"),
        "{unfilled}"
    );
    let error = crate::load(&paper(&files[..1], &[]), &options(&["c.yaml"])).unwrap_err();
    assert_eq!(error.field, "c.yaml:5");
    assert!(
        error.message.contains("TAG is not set: a tag is needed"),
        "{error}"
    );
}

#[test]
fn what_is_included_keeps_its_own_folder_and_variables() {
    let main = "
include:
  - db/compose.yaml
  - {path: [mon/a.yaml, mon/b.yaml], env_file: mon/mon.env}
services:
  web: {image: web, depends_on: [db]}
";
    let db = "
services:
  db: {image: \"db:${DB_TAG}\", volumes: [\"./init:/init\"], env_file: ./db.env}
";
    let files = [
        ("c.yaml", main),
        ("db/compose.yaml", db),
        ("db/.env", "DB_TAG=7\n"),
        ("mon/a.yaml", "services: {mon: {image: \"mon:${MON}\"}}"),
        ("mon/b.yaml", "services: {mon: {user: \"1\"}}"),
        ("mon/mon.env", "MON=3\n"),
    ];
    insta::assert_snapshot!(loaded(&files, &["c.yaml"]).unwrap().to_yaml().unwrap());
    let twice = [
        ("c.yaml", "include: [d.yaml]\nservices: {a: {image: x}}"),
        ("d.yaml", "services: {a: {image: y}}"),
    ];
    let merged = loaded(&twice, &["c.yaml"]).unwrap().to_yaml().unwrap();
    assert!(merged.contains("image: x"), "{merged}");
    let circle = [
        ("c.yaml", "include: [d.yaml]"),
        ("d.yaml", "include: [c.yaml]"),
    ];
    let error = loaded(&circle, &["c.yaml"]).unwrap_err();
    assert!(error.message.contains("cycle"), "{error}");

    // Seventeen files, of which the last would be read 65,536 times.
    let name = |number: usize| format!("{number}.yaml");
    let doubled = (0..16).map(|n| (name(n), format!("include: [{0}, {0}]", name(n + 1))));
    let doubled: Vec<(String, String)> = doubled.chain([(name(16), "{}".into())]).collect();
    let doubled: Vec<(&str, &str)> = doubled.iter().map(|(n, t)| (&**n, &**t)).collect();
    let error = loaded(&doubled, &["0.yaml"]).unwrap_err();
    assert!(error.message.contains("more than 10000"), "{error}");
}

#[test]
fn a_service_extends_another() {
    let main = "
services:
  base: {image: base, environment: {A: 1, B: 1}, command: [x]}
  web:
    extends: base
    environment: {B: 2}
  far:
    extends: {service: worker, file: lib/common.yaml}
    command: [z]
";
    let common = "
services:
  root: {image: root, volumes: [\"./lib:/lib\"]}
  worker: {extends: {service: root}, command: [y], user: \"7\"}
";
    let files = [("c.yaml", main), ("lib/common.yaml", common)];
    insta::assert_snapshot!(loaded(&files, &["c.yaml"]).unwrap().to_yaml().unwrap());
    for (text, why) in [
        ("services: {a: {extends: b}, b: {extends: a}}", "cycle"),
        (
            "services: {web: {image: x, extends: webb}}",
            "did you mean web?",
        ),
        (
            "services: {web: {image: x, extends: {file: nowhere.yaml, service: a}}}",
            "nowhere.yaml",
        ),
        (
            "services: {web: {image: x, extends: {}}}",
            "service is missing",
        ),
    ] {
        let error = loaded(&[("c.yaml", text)], &["c.yaml"]).unwrap_err();
        assert!(error.message.contains(why), "{text}: {error}");
    }
}

#[test]
fn profile_enables_its_services_and_their_resources() {
    let text = "
services:
  web: {image: web, depends_on: {debug: {required: false, condition: service_healthy}}}
  debug: {image: debug, profiles: [dev], secrets: [only, both]}
  test: {image: test, profiles: [test], depends_on: [debug]}
  other: {image: other, secrets: [both]}
secrets:
  only: {file: ./only}
  both: {file: ./both}
";
    let load = |profiles: &[&str]| {
        let options = Options {
            profiles: profiles.iter().map(|p| (*p).to_owned()).collect(),
            ..options(&["c.yaml"])
        };
        crate::load(&paper(&[("c.yaml", text)], &[]), &options)
    };
    let none = load(&[]).unwrap();
    let names = |loaded: &ComposeProject, section: &str| -> Vec<String> {
        let map = loaded.tree.get(section).and_then(|s| s.as_map());
        map.map(|m| m.keys().cloned().collect()).unwrap_or_default()
    };
    assert_eq!(names(&none, "services"), ["other", "web"]);
    assert_eq!(names(&none, "secrets"), ["both"]);
    assert_eq!(
        names(&load(&["dev"]).unwrap(), "services"),
        ["debug", "other", "web"]
    );
    assert_eq!(names(&load(&["*"]).unwrap(), "services").len(), 4);
    let error = load(&["test"]).unwrap_err();
    assert_eq!(error.field, "c.yaml:5");
    assert!(
        error.message.contains("unknown service \"debug\""),
        "{error}"
    );
}

#[test]
fn profiles_are_also_read_from_env_files() {
    let text = "services: {shop: {image: a}, mailer: {image: b, profiles: [mail]}}";
    let files = [
        ("c.yaml", text),
        (".env", "COMPOSE_PROFILES=mail\n"),
        ("none.env", "COMPOSE_PROFILES=\n"),
    ];
    let services = |variables: &[(&str, &str)], env_file: Option<&str>| {
        let options = Options {
            env_files: env_file.into_iter().map(PathBuf::from).collect(),
            ..options(&["c.yaml"])
        };
        let loaded = crate::load(&paper(&files, variables), &options).unwrap();
        loaded.tree.get("services").unwrap().as_map().unwrap().len()
    };
    assert_eq!(services(&[], None), 2);
    assert_eq!(services(&[], Some("none.env")), 1);
    // The caller's environment takes precedence.
    assert_eq!(services(&[("COMPOSE_PROFILES", "other")], None), 1);
}

#[test]
fn unset_variable_inside_a_password_warns() {
    let text = "services: {db: {image: a, environment: {PASSWORD: \"${PASSWORD}\"}}}";
    let files = [("c.yaml", text), (".env", "\nPASSWORD=winter$summer9\n")];
    let loaded = loaded(&files, &["c.yaml"]).unwrap();
    let [warning] = loaded.warnings.as_slice() else {
        panic!("{:?}", loaded.warnings);
    };
    assert!(warning.starts_with(".env:2: the variable summer9 is not set"));
}

#[test]
fn null_override_clears_a_value() {
    let base = "
services:
  web:
    image: a
    command: [serve]
    entrypoint: [sh]
    healthcheck: {test: a}
    environment: {PROXY: \"http://proxy:3128\", A: 1}
    labels: {shown: 1}
    dns: [1.1.1.1]
    logging: {driver: local, options: {max-size: 1m}}
  next: {extends: web, environment: [PROXY]}
";
    let over = "
services:
  web:
    image:
    command:
    entrypoint: null
    healthcheck: {test: null}
    environment: {PROXY: null}
    labels: [shown]
    dns:
    logging: {options: {max-size: }}
";
    let merged = loaded(&[("a.yaml", base), ("b.yaml", over)], &["a.yaml", "b.yaml"]).unwrap();
    let services = merged.tree.get("services").unwrap();
    let web = services.get("web").unwrap();
    for key in ["command", "entrypoint"] {
        assert!(web.get(key).unwrap().is_null(), "{key}");
    }
    assert!(
        web.get("healthcheck")
            .unwrap()
            .get("test")
            .unwrap()
            .is_null()
    );
    assert!(web.get("labels").unwrap().get("shown").unwrap().is_null());
    // All other keys are unchanged.
    assert_eq!(web.get_text("image"), Some("a"));
    assert_eq!(web.get("dns").unwrap().as_seq().unwrap().len(), 1);
    let options = web.get("logging").unwrap().get("options").unwrap();
    assert_eq!(options.get_text("max-size"), Some("1m"));
    for name in ["web", "next"] {
        let environment = services.get(name).unwrap().get("environment").unwrap();
        assert!(environment.get("PROXY").unwrap().is_null(), "{name}");
        assert_eq!(environment.get_text("A"), Some("1"), "{name}");
    }
}

#[test]
fn port_keeps_its_host_address() {
    let port = |text: &str| {
        let text = format!("services: {{web: {{image: a, ports: [\"{text}\"]}}}}");
        let loaded = loaded(&[("c.yaml", &text)], &["c.yaml"])?;
        let services = loaded.tree.get("services").unwrap();
        let ports = services.get("web").unwrap().get("ports").unwrap();
        let port = ports.as_seq().unwrap()[0].clone();
        let part = |key: &str| port.get_text(key).unwrap_or("-").to_owned();
        Ok::<_, Error>([part("host_ip"), part("published"), part("target")].join(" "))
    };
    for (text, seen) in [
        ("80:80", "- 80 80"),
        ("127.0.0.1:8080:80", "127.0.0.1 8080 80"),
        ("127.0.0.1::80", "127.0.0.1 - 80"),
        ("0.0.0.0:80:80", "0.0.0.0 80 80"),
        ("::1:8080:80", "::1 8080 80"),
        ("[::1]:8080:80/udp", "::1 8080 80"),
        ("fd00::7:8080:80", "fd00::7 8080 80"),
        ("target=80,bind=10.0.0.0/8", "10.0.0.0/8 - 80"),
    ] {
        assert_eq!(port(text).unwrap(), seen, "{text}");
    }
    for text in ["::1:80", "localhost:80:80", "127.0.0:80:80", "fe80::1:80"] {
        let error = port(text).unwrap_err();
        assert!(error.message.contains("not an IP address"), "{error}");
    }
}

#[test]
fn one_anchor_may_be_in_very_many_services() {
    let mut text = "x-common: &common {image: a, restart: always}\nservices:\n".to_owned();
    for n in 0..300 {
        text += &format!("  s{n}: {{<<: *common, hostname: h{n}}}\n");
    }
    assert_eq!(stack(&text).services.len(), 300);
}

#[test]
fn remote_sources_are_not_treated_as_paths() {
    let said = config(
        "services: {a: {build: 'https://host/app.git'}, b: {build: {context: 'git@host:b'}}, c: {build: c}}",
    );
    let said = said.replace(['"', '\''], "");
    for context in ["https://host/app.git", "git@host:b", "/srv/app/c"] {
        assert!(said.contains(&format!("context: {context}\n")), "{said}");
    }
}
