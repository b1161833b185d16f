//! Tests of the import of Nomad jobs and Marathon apps.

use super::*;

#[test]
fn a_job_with_a_template_and_a_migration() {
    insta::assert_snapshot!(shown(System::Nomad, include_str!("fixtures/job.json")));
}

#[test]
fn a_group_of_apps() {
    insta::assert_snapshot!(shown(System::Marathon, include_str!("fixtures/apps.json")));
}

#[test]
fn non_job_input_is_reported() {
    let error = import(System::Nomad, "{\"Job\": {\"ID\": \"x\"}}").unwrap_err();
    assert!(error.message.contains("no TaskGroups"), "{error}");
    let error = import(System::Nomad, "job \"x\" {\n}").unwrap_err();
    assert!(error.hint.contains("nomad job run -output"), "{error:?}");
    let error = import(System::Marathon, "{\"id\": \"/a\", \"cmd\": \"sleep 1\"}").unwrap_err();
    assert!(error.message.contains("no workloads found"), "{error}");
}
