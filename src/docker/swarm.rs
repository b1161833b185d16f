//! Requests that create, join, leave, unlock or update the swarm.

use hyper::StatusCode;
use serde::Deserialize;
use serde_json::json;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    Availability, ClusterSpec, InitRequest, JoinRequest, LeaveRequest, SwarmState, UnlockRequest,
    UpdateCluster,
};

use super::body::{self, RequestBody};
use super::error::ApiError;
use super::response::{ApiResult, empty_response, json_response};
use super::router::ApiCall;
use super::version::Version;
use crate::json::{cluster, parse_required_enum};

/// First API version with address pools for networks' subnets.
const POOLS_SINCE: Version = Version(1, 39);
/// First API version with a configurable port for overlay traffic between hosts.
const DATA_PATH_PORT_SINCE: Version = Version(1, 40);
/// Docker's default prefix length of a subnet.
const SUBNET_BITS: u32 = 24;

/// Answers `GET /swarm/unlockkey`; the key is empty if autolock is off.
pub(super) async fn get_unlock_key(call: &ApiCall<'_>) -> ApiResult {
    let key = call.client().unlock_key().await?;
    json_response(StatusCode::OK, &json!({ "UnlockKey": key }))
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct UnlockBody {
    unlock_key: String,
}

/// Answers `POST /swarm/unlock`.
pub(super) async fn unlock(call: &ApiCall<'_>, sent: RequestBody) -> ApiResult {
    let wanted: UnlockBody = body::read_json(sent).await?;
    let (client, key) = (call.client(), wanted.unlock_key);
    let mut local = client.local_daemon_client("unlock")?;
    let unlocked = local.unlock(UnlockRequest { key });
    client.call_with_timeout(unlocked).await?;
    Ok(empty_response(StatusCode::OK))
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct InitBody {
    listen_addr: String,
    advertise_addr: String,
    data_path_addr: String,
    data_path_port: u32,
    force_new_cluster: bool,
    spec: cluster::ClusterSpec,
    auto_lock_managers: bool,
    availability: String,
    default_addr_pool: Vec<String>,
    subnet_size: u32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct JoinBody {
    listen_addr: String,
    advertise_addr: String,
    data_path_addr: String,
    remote_addrs: Vec<String>,
    join_token: String,
    availability: String,
}

impl InitBody {
    /// Converts to the daemon's request, for a client of API `version`.
    pub(super) fn into_request(self, version: Version) -> Result<InitRequest, ApiError> {
        let mut spec = self.spec.merge_onto(ClusterSpec::default())?;
        spec.autolock |= self.auto_lock_managers;
        spec.subnet_bits = SUBNET_BITS;
        if version >= POOLS_SINCE {
            if self.subnet_size != 0 {
                spec.subnet_bits = self.subnet_size;
            }
            spec.address_pools = self.default_addr_pool;
        }
        if version >= DATA_PATH_PORT_SINCE {
            spec.data_path_port = self.data_path_port;
        }
        Ok(InitRequest {
            listen_addr: self.listen_addr,
            advertise_addr: self.advertise_addr,
            force_new_cluster: self.force_new_cluster,
            spec: Some(spec),
            availability: parse_availability(&self.availability)?.into(),
            data_path_addr: self.data_path_addr,
        })
    }
}

/// Answers `POST /swarm/init`.
pub(super) async fn init(call: &ApiCall<'_>, sent: RequestBody) -> ApiResult {
    let wanted: InitBody = body::read_json(sent).await?;
    if !wanted.force_new_cluster {
        check_not_in_swarm(call).await?;
    }
    let request = wanted.into_request(call.version)?;
    let mut local = call.client().local_daemon_client("init")?;
    let done = call.client().call_with_timeout(local.init(request)).await?;
    json_response(StatusCode::OK, &done.node_id)
}

/// Answers `POST /swarm/join`.
pub(super) async fn join(call: &ApiCall<'_>, sent: RequestBody) -> ApiResult {
    let wanted: JoinBody = body::read_json(sent).await?;
    check_not_in_swarm(call).await?;
    let request = JoinRequest {
        listen_addr: wanted.listen_addr,
        advertise_addr: wanted.advertise_addr,
        remote_addrs: wanted.remote_addrs,
        token: wanted.join_token,
        availability: parse_availability(&wanted.availability)?.into(),
        data_path_addr: wanted.data_path_addr,
    };
    let mut local = call.client().local_daemon_client("join")?;
    call.client().call_with_timeout(local.join(request)).await?;
    Ok(empty_response(StatusCode::OK))
}

/// Answers `POST /swarm/leave`.
pub(super) async fn leave(call: &ApiCall<'_>) -> ApiResult {
    let force = call.query.is_flag_set("force");
    let client = call.client();
    let mut local = client.local_daemon_client("leave")?;
    let left = client.call_without_timeout(local.leave(LeaveRequest { force }));
    match left.await.map_err(ApiError::from) {
        Ok(_) => Ok(empty_response(StatusCode::OK)),
        // Docker's status for any reason that prevents leaving.
        Err(error) if error.status == StatusCode::BAD_REQUEST => Err(ApiError {
            status: StatusCode::SERVICE_UNAVAILABLE,
            ..error
        }),
        Err(error) => Err(error),
    }
}

/// Answers `POST /swarm/update`.
pub(super) async fn update(call: &ApiCall<'_>, sent: RequestBody) -> ApiResult {
    let wanted: cluster::ClusterSpec = body::read_json(sent).await?;
    let version = call.query.parse_object_version("swarm")?;
    let rotate_worker_token = call.query.parse_strict_bool("rotateWorkerToken")?;
    let rotate_manager_token = call.query.parse_strict_bool("rotateManagerToken")?;
    let rotate_unlock_key = call.query.parse_strict_bool("rotateManagerUnlockKey")?;
    let cluster = call.client().cluster().await?;
    let rotation = wanted.requested_ca_rotation(&cluster);
    let spec = wanted.merge_onto(cluster.spec.unwrap_or_default())?;
    let verb = UpdateCluster {
        version,
        rotate_worker_token,
        rotate_manager_token,
        // Swarm ignores the rotation if autolock is off.
        rotate_unlock_key: rotate_unlock_key && spec.autolock,
        spec: Some(spec),
        ..UpdateCluster::default()
    };
    // Updates the spec before the rotation, so that the new certificates follow it.
    call.client()
        .write_bumping_object_version(Verb::UpdateCluster(verb))
        .await?;
    if let Some(rotation) = rotation {
        call.client().write(Verb::RotateRootCa(rotation)).await?;
    }
    Ok(empty_response(StatusCode::OK))
}

/// Fails if this host is in a swarm.
async fn check_not_in_swarm(call: &ApiCall<'_>) -> Result<(), ApiError> {
    match call.router.daemon_info().await?.state() {
        SwarmState::Inactive => Ok(()),
        _ => Err(ApiError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm \
             and join another one.",
        )),
    }
}

fn parse_availability(word: &str) -> Result<Availability, ApiError> {
    match word {
        "" => Ok(Availability::Active),
        _ => Ok(parse_required_enum(word, "Availability")?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn founded(version: Version, sent: &str) -> ClusterSpec {
        let wanted: InitBody = body::parse(sent.as_bytes()).unwrap();
        wanted.into_request(version).unwrap().spec.unwrap()
    }

    #[test]
    fn subnets_have_dockers_size_unless_the_client_sets_one() {
        let newest = Version(1, 51);
        let alone = r#"{"ListenAddr":"0.0.0.0:2377","DefaultAddrPool":["10.20.0.0/16"],
            "SubnetSize":0,"DataPathPort":5000,"Spec":{}}"#;
        let spec = founded(newest, alone);
        assert_eq!(spec.address_pools, ["10.20.0.0/16"]);
        assert_eq!((spec.subnet_bits, spec.data_path_port), (24, 5000));
        let response = r#"{"DefaultAddrPool":["10.20.0.0/16"],"SubnetSize":26}"#;
        assert_eq!(founded(newest, response).subnet_bits, 26);
        let neither = r#"{"DefaultAddrPool":null,"SubnetSize":0}"#;
        let default = ClusterSpec {
            subnet_bits: 24,
            ..ClusterSpec::default()
        };
        assert_eq!(founded(newest, neither), default);
        let old = founded(Version(1, 38), alone);
        assert_eq!(old, default);
        assert_eq!(founded(Version(1, 39), alone).data_path_port, 0);
    }
}
