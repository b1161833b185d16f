//! Tests of secrets and configs with Docker's commands and flags.

use super::fake::Host;
use crate::cli::Exit;

async fn lines(host: &Host, line: &str) -> Vec<String> {
    let said = host.skep(line).await;
    assert_eq!(said.exit, Exit::Ok, "{line}: {}", said.err);
    said.out.lines().map(str::to_owned).collect()
}

#[tokio::test]
async fn create_list_inspect_and_remove_work() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("content");
    std::fs::write(&path, "listen 80;").unwrap();
    let path = path.display();
    let host = Host::start().await;
    for kind in ["secret", "config"] {
        let create = |name: &str| format!("{kind} create --label tier={name} {name} {path}");
        let first = lines(&host, &create("front")).await.concat();
        let second = lines(&host, &create("back")).await.concat();
        assert_ne!(first, second);
        let ids = lines(&host, &format!("{kind} ls --quiet")).await;
        assert_eq!(ids, [second.as_str(), first.as_str()], "by name");
        let named = format!("{kind} ls --filter name=front --format {{{{.ID}}}}@{{{{.Labels}}}}");
        assert_eq!(lines(&host, &named).await, [format!("{first}@tier=front")]);
        let inspect = format!("{kind} inspect --format {{{{.Spec.Labels.tier}}}} back {first}");
        assert_eq!(lines(&host, &inspect).await, ["back", "front"]);
        let removed = lines(&host, &format!("{kind} rm front back")).await;
        assert_eq!(removed, ["front", "back"]);
        assert!(lines(&host, &format!("{kind} ls -q")).await.is_empty());
        let said = host.skep(&format!("{kind} rm front")).await;
        assert_eq!(said.exit, Exit::Failed, "{}", said.err);
    }
}
