//! Tests the rules for a container's access to its host.

use skep_proto::Code;
use skep_proto::v1::{AppArmor, Device, Privileges, SeLinuxContext, Seccomp};

use super::*;

fn privileges(privileges: Privileges) -> ServiceSpec {
    container(|c| c.privileges = Some(privileges))
}

fn seccomp(mode: i32, profile: &[u8]) -> Privileges {
    Privileges {
        seccomp: Some(Seccomp {
            mode,
            profile: profile.to_vec(),
        }),
        ..Privileges::default()
    }
}

fn device(source: &str, target: &str, permissions: &str) -> Device {
    Device {
        source: source.to_owned(),
        target: target.to_owned(),
        permissions: permissions.to_owned(),
    }
}

#[test]
fn profiles_must_be_complete_and_of_a_known_kind() {
    let at = |name: &str| format!("task.container.privileges.{name}");
    refused(privileges(seccomp(9, b"")), &at("seccomp.mode"));
    refused(privileges(seccomp(0, b"{}")), &at("seccomp.profile"));
    refused(privileges(seccomp(2, b"")), &at("seccomp.profile"));
    refused(privileges(seccomp(2, b"[]")), &at("seccomp.profile"));
    refused(
        privileges(seccomp(2, &vec![b' '; (256 << 10) + 1])),
        &at("seccomp.profile"),
    );
    let apparmor = Privileges {
        apparmor: Some(AppArmor { mode: 2 }),
        ..Privileges::default()
    };
    refused(privileges(apparmor), &at("apparmor.mode"));
    let label = |disable, level: &str| Privileges {
        selinux: Some(SeLinuxContext {
            disable,
            level: level.to_owned(),
            ..SeLinuxContext::default()
        }),
        ..Privileges::default()
    };
    refused(privileges(label(false, "a b")), &at("selinux.level"));
    let both = validate(&privileges(label(true, "s0"))).unwrap_err();
    assert_eq!(both.field, at("selinux.level"));
    assert!(both.hint.contains(&at("selinux.disable")), "{both}");
    for sound in [seccomp(2, b"{}"), seccomp(1, b""), label(false, "s0:c1,c2")] {
        assert_eq!(validate(&privileges(sound)), Ok(vec![]));
    }
}

type Edit<'a> = &'a dyn Fn(&mut ContainerSpec);

#[test]
fn privileged_conflicts_with_confinement_options() {
    let privileged = |edit: Edit<'_>| {
        container(|c| {
            c.privileged = true;
            edit(c);
        })
    };
    let cases: [(Edit<'_>, &str); 3] = [
        (&|c| c.cap_drop = strings(&["ALL"]), "cap_drop"),
        (
            &|c| c.privileges = Some(seccomp(2, b"{}")),
            "privileges.seccomp",
        ),
        (
            &|c| {
                c.privileges = Some(Privileges {
                    selinux: Some(SeLinuxContext {
                        user: "u".to_owned(),
                        ..SeLinuxContext::default()
                    }),
                    ..Privileges::default()
                });
            },
            "privileges.selinux",
        ),
    ];
    for (edit, field) in cases {
        let error = validate(&privileged(edit)).unwrap_err();
        assert_eq!(error.field, format!("task.container.{field}"));
        assert!(error.hint.contains("task.container.privileged"), "{error}");
    }
    assert_eq!(validate(&privileged(&|_| {})), Ok(vec![]));
}

#[test]
fn devices_are_unique_paths_or_cdi_names() {
    let devices = |devices: Vec<Device>| container(|c| c.devices = devices);
    let at = |name: &str| format!("task.container.devices[0].{name}");
    for source in [
        "",
        "ttyUSB0",
        "vendor/gpu",
        "vendor.com/gpu=",
        "/dev/../etc",
    ] {
        refused(devices(vec![device(source, "", "")]), &at("source"));
    }
    refused(devices(vec![device("/dev/a", "b", "")]), &at("target"));
    for permissions in ["x", "rr", "r w"] {
        refused(
            devices(vec![device("/dev/a", "", permissions)]),
            &at("permissions"),
        );
    }
    refused(
        devices(vec![device("v.com/gpu=0", "/dev/a", "")]),
        &at("target"),
    );
    refused(
        devices(vec![device("v.com/gpu=0", "", "r")]),
        &at("permissions"),
    );
    refused(
        devices(vec![
            device("/dev/a", "", ""),
            device("/dev/b", "/dev/a", "r"),
        ]),
        "task.container.devices[1]",
    );
    refused(
        devices(vec![device("/dev/a", "", ""); 257]),
        "task.container.devices",
    );
    assert_eq!(
        validate(&devices(vec![
            device("/dev/a", "/dev/b", "rw"),
            device("/dev/b", "/dev/a", "m"),
            device("vendor.com/gpu=0", "", ""),
        ])),
        Ok(vec![])
    );
}

#[test]
fn sysctls_are_validated_and_host_wide_ones_warn() {
    let sysctl = |key: &str| container(|c| c.sysctls = [(key.to_owned(), "1".to_owned())].into());
    for key in ["a", "net..x", "net.core somaxconn", "kernel.hostname"] {
        refused(sysctl(key), &format!("task.container.sysctls[{key:?}]"));
    }
    for key in [
        "net.core.somaxconn",
        "fs.mqueue.msg_max",
        "kernel.shmmax",
        "net.ipv4.conf.eth0/1.x",
    ] {
        assert_eq!(validate(&sysctl(key)), Ok(vec![]), "{key}");
    }
    let warnings = validate(&sysctl("vm.swappiness")).unwrap();
    assert!(warnings[0].contains("vm.swappiness"), "{warnings:?}");
}

#[test]
fn numeric_and_keyword_options_are_validated() {
    for score in [-1_001, 1_001] {
        refused(
            container(|c| c.oom_score_adj = score),
            "task.container.oom_score_adj",
        );
    }
    refused(
        container(|c| c.isolation = "some".to_owned()),
        "task.container.isolation",
    );
    let windows = validate(&container(|c| c.isolation = "hyperv".to_owned())).unwrap_err();
    assert_eq!(windows.code(), Code::Unsupported);
    let unknown = validate(&container(|c| c.cap_add = strings(&["NET_ADMINS"]))).unwrap_err();
    assert_eq!(unknown.field, "task.container.cap_add[0]");
    assert!(unknown.hint.contains("NET_ADMIN,"), "{unknown}");
}

#[test]
fn swap_requires_a_memory_limit() {
    let limits = |memory_bytes, swap_bytes, swappiness| {
        resources(
            ResourceLimits {
                memory_bytes,
                swap_bytes,
                swappiness,
                ..ResourceLimits::default()
            },
            Resources::default(),
        )
    };
    let at = |name: &str| format!("task.resources.limits.{name}");
    refused(limits(0, Some(0), None), &at("swap_bytes"));
    refused(limits(8 << 20, Some(-2), None), &at("swap_bytes"));
    refused(limits(8 << 20, Some(i64::MAX), None), &at("swap_bytes"));
    for share in [-1, 101] {
        refused(limits(0, None, Some(share)), &at("swappiness"));
    }
    assert_eq!(validate(&limits(8 << 20, Some(-1), Some(0))), Ok(vec![]));
    let many = ResourceLimits {
        pids: (1 << 22) + 1,
        ..ResourceLimits::default()
    };
    refused(resources(many, Resources::default()), &at("pids"));
}

#[test]
fn default_values_are_not_stored() {
    let said = container(|c| {
        c.isolation = "default".to_owned();
        c.shm_size_bytes = Some(0);
        c.privileges = Some(seccomp(0, b""));
        c.devices = vec![device("/dev//a", "/dev/a", "wrm")];
        c.mounts = vec![Mount {
            propagation: "rprivate".to_owned(),
            consistency: "default".to_owned(),
            ..mount(0, "/a", "/b")
        }];
    });
    let unsaid = container(|c| {
        c.devices = vec![device("/dev/a", "", "")];
        c.mounts = vec![mount(0, "/a", "/b")];
    });
    assert_eq!(
        canonical_service_spec(&said),
        canonical_service_spec(&unsaid)
    );
    let order = |options: &str| {
        canonical_service_spec(&container(|c| {
            c.mounts = vec![Mount {
                tmpfs_options: options.to_owned(),
                ..mount(2, "", "/b")
            }];
        }))
    };
    assert_eq!(order("noatime,exec,"), order("exec,noatime"));
}
