//! Decodes any request of a Docker client, and asserts what holds for each.

use serde_json::Value;
use skep_proto::v1;

use super::head::{FIELDS_MAX, RequestHead, RequestHeadParser};
use super::query::Query;
use super::router::MatchedRoute;
use super::swarm::InitBody;
use super::version::{NEWEST, Version};
use super::{body, field_versions};
use crate::json::cluster::ClusterSpec;
use crate::json::file::FileSpec;
use crate::json::network::NetworkSpec;
use crate::json::node::NodeSpec;
use crate::json::{ServiceSpec, View};

/// Decodes an HTTP request with its body, and asserts that it does not depend on the pieces in which
/// its header arrives; input without an HTTP header is decoded as a body.
pub fn fuzz_request(data: &[u8]) {
    let mut partial = RequestHeadParser::default();
    let mut pieces = (1..=data.len()).filter_map(|end| data.get(..end));
    let head = pieces.find_map(|bytes| partial.parse(bytes).ok()?);
    assert_eq!(head, RequestHead::parse(data).ok().flatten());
    let mut sent = data;
    if let Ok(Some(head)) = RequestHead::parse(data) {
        let _ = (
            head.fixed_body_length(),
            MatchedRoute::find(&head.method, head.path()),
        );
        // The engine takes more fields than clients may send, and gets one more than they sent.
        let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX + 1];
        let relayed = httparse::Request::new(&mut fields).parse(&head.encode_for_engine());
        assert!(
            relayed.is_ok_and(|status| status.is_complete()),
            "the engine cannot parse the relayed request"
        );
        let (_, query) = head.target.split_once('?').unwrap_or_default();
        let query = Query::parse(Some(query));
        let _ = (
            query.parse_filters(),
            query.parse_time_ns("since"),
            query.parse_object_version("node"),
        );
        sent = data.get(head.length..).unwrap_or_default();
    }
    let _ = body::parse::<NodeSpec>(sent).map(|spec| spec.merge_onto(v1::NodeSpec::default()));
    let _ =
        body::parse::<ClusterSpec>(sent).map(|spec| spec.merge_onto(v1::ClusterSpec::default()));
    let _ = body::parse::<FileSpec>(sent).map(v1::FileSpec::try_from);
    let _ = body::parse::<NetworkSpec>(sent).map(v1::NetworkSpec::try_from);
    let _ = body::parse::<InitBody>(sent).map(|init| init.into_request(NEWEST));
    if let Ok(mut value) = body::parse::<Value>(sent) {
        field_versions::strip_newer_fields(&mut value, Version(1, 41));
        fuzz_service_spec(&value);
    }
}

/// Decodes a service spec, and asserts that a client can write back the JSON that it reads.
pub(super) fn fuzz_service_spec(value: &Value) {
    let read = |value: &Value| {
        let spec = body::parse::<ServiceSpec>(value.to_string().as_bytes()).ok()?;
        spec.merge_onto(v1::ServiceSpec::default()).ok()
    };
    let shown =
        |spec: &v1::ServiceSpec| serde_json::to_value(ServiceSpec::new(spec, View::Api)).ok();
    if let Some(spec) = read(value) {
        let first = shown(&spec);
        let again = first.as_ref().and_then(read);
        assert!(again.is_some(), "{first:?} is refused");
        assert_eq!(again.and_then(|spec| shown(&spec)), first);
    }
}
