//! Validates a join request, and builds the write that registers the node.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ring::digest::{Context, SHA256};
use skep_proto::token::JoinToken;
use skep_proto::v1::{
    Availability, Cluster, IssueRequest, Meta, Node, NodeDescription, NodeSpec, NodeState,
    NodeStatus, RegisterNode, Role, WriteRequest, WriteResponse, object, write_request::Verb,
};
use skep_proto::{Error, Result, base36};

use super::ca::Csr;
use super::random::random_id;

const REQUEST_ID_LEN_MAX: usize = 64;

/// A well-formed join request.
pub(super) struct ValidatedJoinRequest {
    request_id: String,
    pub token: JoinToken,
    csr: Csr,
    availability: Availability,
    description: NodeDescription,
}

impl ValidatedJoinRequest {
    /// Validates everything that can be checked without the swarm's state.
    pub fn parse(request: IssueRequest) -> Result<Self> {
        if request.request_id.is_empty() || request.request_id.len() > REQUEST_ID_LEN_MAX {
            let why = format!("must be 1 to {REQUEST_ID_LEN_MAX} characters long");
            return Err(Error::invalid("request_id", why));
        }
        let availability = Availability::try_from(request.availability).map_err(|_| {
            let got = request.availability;
            let why = format!("must be active, pause or drain, got {got}");
            Error::invalid("availability", why)
        })?;
        Ok(Self {
            request_id: request.request_id,
            token: JoinToken::parse(&request.token)?,
            csr: Csr::parse(&request.csr_pem)?,
            availability,
            description: request.description.unwrap_or_default(),
        })
    }

    /// Builds the write that registers the node with the role and labels of its token. Idempotent: the
    /// same key with the same request id gives the same write, so a retry creates no second node.
    /// Another key gives another write, so no caller gets a certificate for a node that another one
    /// requested.
    pub fn into_registration_request(
        self,
        granted: JoinTokenGrant,
        from: IpAddr,
        now_ns: i64,
        not_after_ns: i64,
        trust: &str,
    ) -> Result<(Csr, WriteRequest)> {
        let JoinTokenGrant { role, labels } = granted;
        let request_id = derive_request_id(&self.request_id, role, self.csr.public_key());
        let node = Node {
            meta: Some(Meta {
                id: random_id()?,
                ..Meta::default()
            }),
            spec: Some(NodeSpec {
                role: role.into(),
                availability: self.availability.into(),
                labels,
                ..NodeSpec::default()
            }),
            description: Some(self.description),
            status: Some(NodeStatus {
                state: NodeState::Unknown.into(),
                addr: from.to_string(),
                since_ns: now_ns,
                ..NodeStatus::default()
            }),
            role: role.into(),
            cert_not_after_ns: not_after_ns,
            cert_trust: trust.to_owned(),
            ..Node::default()
        };
        let write = WriteRequest {
            request_id,
            verb: Some(Verb::RegisterNode(RegisterNode { node: Some(node) })),
            ..WriteRequest::default()
        };
        Ok((self.csr, write))
    }
}

/// Role and labels of a node that joins with a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct JoinTokenGrant {
    pub role: Role,
    pub labels: BTreeMap<String, String>,
}

/// Returns what a join token grants in this swarm.
pub(super) fn authorize_join_token(token: &JoinToken, cluster: &Cluster) -> Result<JoinTokenGrant> {
    let tokens = cluster.join_tokens.clone().unwrap_or_default();
    let of_role = |role| JoinTokenGrant {
        role,
        labels: BTreeMap::new(),
    };
    // All are always compared in full, so that timing reveals nothing.
    let plain = [
        (token.matches(&tokens.manager), of_role(Role::Manager)),
        (token.matches(&tokens.worker), of_role(Role::Worker)),
    ];
    let labelled = cluster.labelled_tokens.iter().map(|other| {
        let granted = JoinTokenGrant {
            role: other.role(),
            labels: other.labels.clone(),
        };
        (token.matches(&other.token), granted)
    });
    let matching = plain
        .into_iter()
        .chain(labelled)
        .filter(|(matches, _)| *matches);
    if let Some((_, granted)) = matching.reduce(|first, _| first) {
        return Ok(granted);
    }
    let digest = cluster.root_ca.as_ref().map(|root| root.digest.as_str());
    let hint = if digest == Some(token.digest()) {
        "the token was rotated or mistyped: on a manager, skep swarm join-token worker (or \
         manager) prints the current one"
    } else {
        "the token belongs to another swarm, or predates a root CA rotation: on a manager, skep \
         swarm join-token worker (or manager) prints the right one"
    };
    let why = "A valid join token is necessary to join this cluster";
    Err(Error::invalid("token", why).hint(hint))
}

/// Returns the registered node, created now or by an earlier attempt.
pub(super) fn registered_node(response: WriteResponse, role: Role) -> Result<Node> {
    let unexpected = |what: &str| Error::internal(format!("the registration response {what}"));
    let Some(object::Object::Node(node)) = response.object.and_then(|object| object.object) else {
        return Err(unexpected("contains no node"));
    };
    if node.spec.as_ref().map(NodeSpec::role) != Some(role) {
        return Err(unexpected("has a different role"));
    }
    Ok(node)
}

fn derive_request_id(asked: &str, role: Role, public_key: &[u8]) -> String {
    let mut hash = Context::new(&SHA256);
    hash.update(asked.as_bytes());
    hash.update(role.as_str_name().as_bytes());
    hash.update(public_key);
    format!("join-{}", base36::encode(hash.finish().as_ref(), 50))
}
