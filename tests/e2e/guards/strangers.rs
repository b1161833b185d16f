//! Callers without a certificate.

use std::fs::File;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use nix::sched::{CloneFlags, setns};
use skep_proto::transport::{ClientTlsMode, dial};
use skep_proto::v1::control_client::ControlClient;
use skep_proto::v1::identity_client::IdentityClient;
use skep_proto::v1::{IssueRequest, Kind, RootCertificateRequest, WriteRequest};
use tokio::net::TcpStream;

use super::manager::{Manager, patient};

/// Size of a message that managers accept from one another, and how many are sent at once.
const LARGE_BYTES: usize = 7 << 20;
const CALLS: usize = 8;
/// More connections than all callers without a certificate may have together.
const CONNECTIONS: usize = 530;

pub async fn large_messages_are_not_read(manager: &Manager<'_>) {
    let connect = async || dial(&manager.addr, &ClientTlsMode::Nobody, &patient()).await;
    let text = "x".repeat(LARGE_BYTES);
    let writes = async || {
        let channel = connect().await.unwrap();
        let write = async |_| {
            let request = WriteRequest {
                request_id: text.clone(),
                ..WriteRequest::default()
            };
            ControlClient::new(channel.clone()).write(request).await
        };
        for answer in join_all((0..CALLS).map(write)).await {
            let said = answer.unwrap_err();
            assert!(said.message().contains("certificate"), "{said}");
        }
    };
    let what = "8 writes of 7 MiB without a certificate";
    manager.daemon.is_quick(what, writes).await;

    let joins = async || {
        let channel = connect().await.unwrap();
        let join = async |_| {
            let request = IssueRequest {
                token: text.clone(),
                ..IssueRequest::default()
            };
            IdentityClient::new(channel.clone()).issue(request).await
        };
        for answer in join_all((0..CALLS).map(join)).await {
            let said = answer.unwrap_err();
            assert!(said.message().contains("at most 65536"), "{said}");
        }
    };
    manager.daemon.is_quick("8 joins of 7 MiB", joins).await;
}

pub async fn open_connections_keep_nobody_out(manager: &Manager<'_>) {
    let silent = async {
        let mut open = Vec::new();
        for _ in 0..CONNECTIONS {
            open.push(TcpStream::connect(&manager.addr).await.unwrap());
        }
        others_are_answered(manager).await;
    };
    let what = "530 connections that send nothing";
    manager.daemon.stays_small(what, silent).await;

    let idle = async {
        let connect = async |_| dial(&manager.addr, &ClientTlsMode::Nobody, &patient()).await;
        let open = stream::iter(0..CONNECTIONS).map(connect).buffered(16);
        let open: Vec<_> = open.map(Result::unwrap).collect().await;
        others_are_answered(manager).await;
        drop(open);
    };
    let what = "530 connections that are idle after their handshake";
    manager.daemon.stays_small(what, idle).await;
}

/// Asserts that the manager answers a certificate from the address of the test, and a host that
/// wants to join from another one: its own loopback address.
async fn others_are_answered(manager: &Manager<'_>) {
    let name = manager.lab.name(1);
    let read = async || manager.get(Kind::Node, &name).await;
    let what = "  meanwhile, a call with a certificate";
    manager.daemon.is_quick(what, read).await;

    let space = format!("/proc/{}/ns/net", manager.daemon.0);
    let ask = async || {
        let space = File::open(&space).unwrap();
        let (tell, told) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || {
            setns(space, CloneFlags::CLONE_NEWNET).unwrap();
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_all().build().unwrap().block_on(async {
                let channel = dial("127.0.0.1:2377", &ClientTlsMode::Nobody, &patient()).await;
                let mut identity = IdentityClient::new(channel.unwrap());
                let _ = tell.send(identity.root_certificate(RootCertificateRequest {}).await);
            });
        });
        told.await.unwrap().unwrap();
    };
    let what = "  meanwhile, a new host";
    manager.daemon.is_quick(what, ask).await;
}
