//! Long lists in pages.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use skep_client::Client;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::time::timeout;
use tonic::service::Routes;

use super::super::{Router, serve};
use super::swarm::{DEADLINE, Swarm};
use super::{DEPLOYMENTS, deployment};

fn names(list: &Value) -> Vec<String> {
    let items = list["items"].as_array().unwrap().iter();
    let names = items.map(|item| item["metadata"]["name"].as_str().unwrap().to_owned());
    names.collect()
}

#[tokio::test]
async fn list_pages_share_one_version() {
    let swarm = Swarm::start();
    for name in ["e", "b", "d", "a", "c"] {
        let mut object = deployment(name);
        let is_odd = ["a", "c", "e"].contains(&name).to_string();
        object["metadata"]["labels"] = json!({ "odd": is_odd });
        swarm.ok(&format!("POST {DEPLOYMENTS}"), &object).await;
    }
    let page = async |more: &str| {
        swarm
            .ok(&format!("GET {DEPLOYMENTS}?{more}"), &Value::Null)
            .await
    };
    let token = |list: &Value| list["metadata"]["continue"].as_str().unwrap().to_owned();

    let first = page("limit=2").await;
    assert_eq!(names(&first), ["a", "b"]);
    // What happens between two pages is in no page.
    swarm
        .ok(&format!("DELETE {DEPLOYMENTS}/c"), &Value::Null)
        .await;
    swarm
        .ok(&format!("POST {DEPLOYMENTS}"), &deployment("f"))
        .await;
    let second = page(&format!("limit=2&continue={}", token(&first))).await;
    assert_eq!(names(&second), ["c", "d"]);
    let last = page(&format!("limit=2&continue={}", token(&second))).await;
    assert_eq!(names(&last), ["e"]);
    assert_eq!(
        last["metadata"].get("continue"),
        None,
        "it was the last one"
    );
    let version = |list: &Value| list["metadata"]["resourceVersion"].clone();
    assert!(
        [&second, &last]
            .iter()
            .all(|list| version(list) == version(&first))
    );

    // A page is full even if the selector leaves most of the objects out.
    let odd = page("limit=1&labelSelector=odd%3Dtrue").await;
    assert_eq!(names(&odd), ["a"]);
    let more = format!("limit=1&labelSelector=odd%3Dtrue&continue={}", token(&odd));
    let odd = page(&more).await;
    assert_eq!(
        (names(&odd), odd["metadata"].get("continue")),
        (vec!["e".to_owned()], None)
    );

    let pods = swarm.ok("GET /api/v1/pods?limit=3", &Value::Null).await;
    let more = format!("GET /api/v1/pods?continue={}", token(&pods));
    let rest = swarm.ok(&more, &Value::Null).await;
    let mut all = [names(&pods), names(&rest)].concat();
    assert_eq!(all.len(), 10);
    all.dedup();
    assert!(all.is_sorted() && all.len() == 10, "{all:?}");
}

#[tokio::test]
async fn next_page_is_denied_to_an_unauthorised_client() {
    let swarm = Swarm::start();
    for name in ["a", "b"] {
        swarm
            .ok(&format!("POST {DEPLOYMENTS}"), &deployment(name))
            .await;
    }
    let page = async |router: Arc<Router>, more: &str| {
        let (mut client, server) = duplex(1 << 16);
        tokio::spawn(serve(server, router));
        let head = format!("GET {DEPLOYMENTS}?limit=1{more} HTTP/1.1\r\nHost: swarm\r\n");
        let head = format!("{head}Connection: close\r\n\r\n");
        client.write_all(head.as_bytes()).await.unwrap();
        let mut text = String::new();
        let read = timeout(DEADLINE, client.read_to_string(&mut text)).await;
        read.expect("an answer in time").unwrap();
        let body = text.split_once("\r\n\r\n").unwrap().1;
        serde_json::from_str::<Value>(body).unwrap()
    };
    let first = page(swarm.router.clone(), "").await;
    assert_eq!(names(&first), ["a"]);
    let token = first["metadata"]["continue"].as_str().unwrap();
    let more = format!("&continue={token}");
    assert_eq!(names(&page(swarm.router.clone(), &more).await), ["b"]);
    let refused = Client::in_process(Routes::default(), Duration::from_secs(1));
    let engine = swarm.router.engine.clone();
    let refused = swarm
        .router
        .for_client(Arc::new(refused), engine, String::new());
    assert_eq!(page(refused, &more).await["kind"], "Status");
}
