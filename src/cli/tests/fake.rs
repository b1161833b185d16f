//! Fake manager with a few objects. Tasks of a new service start at once, wait for a node,
//! or fail, as configured.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use skep_proto::objects::Identified;
use skep_proto::v1::control_server::Control;
use skep_proto::v1::local_server::Local;
use skep_proto::v1::service_spec::Mode;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::*;
use skep_proto::{Code, Error};
use tonic::{Request, Response, Status};

use crate::cli::rows::tests::{NOW, node};

pub use super::host::Host;

type Answer<T> = Result<Response<T>, Status>;

/// Outcome for the tasks of a service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Fate {
    /// Tasks run.
    #[default]
    Run,
    /// Tasks find no node.
    Wait,
    /// The update is paused.
    Pause,
}

/// State of the fake manager, and the requests that it received.
#[derive(Debug, Default)]
pub struct State {
    pub services: Vec<Service>,
    pub tasks: Vec<Task>,
    /// Secrets and configs.
    pub files: Vec<Object>,
    pub networks: Vec<Network>,
    pub fate: Fate,
    /// Whether the only node is drained.
    pub drained: bool,
    /// Number of writes that first fail for lack of a leader.
    pub leaderless_writes: usize,
    /// Ids of the write requests received.
    pub request_ids: Vec<String>,
    pub logs: Vec<LogsResponse>,
    /// Received writes that concern no service.
    pub asked: Vec<Verb>,
    pub inits: Vec<InitRequest>,
    pub unlock_key: String,
    pub load: LoadResponse,
    pub joins: Vec<JoinRequest>,
    pub backup: Vec<Vec<u8>>,
    pub volumes: Vec<NodeVolumes>,
}

impl State {
    fn put(&mut self, id: &str, spec: ServiceSpec) -> Service {
        let version = self.request_ids.len() as u64;
        let service = Service {
            meta: Some(Meta {
                id: id.to_owned(),
                version,
                created_at_ns: NOW,
                ..Meta::default()
            }),
            template_version: version,
            templates: vec![Template {
                version,
                task: spec.task.clone(),
                endpoint: spec.endpoint.clone(),
            }],
            update_status: (self.fate == Fate::Pause).then(|| UpdateStatus {
                state: update_status::State::Paused.into(),
                message: "update paused due to failure or early termination of task t1".into(),
                ..UpdateStatus::default()
            }),
            spec: Some(spec),
            ..Service::default()
        };
        self.services.retain(|s| s.id() != id);
        self.tasks.retain(|t| t.service_id != id);
        let state = match self.fate {
            Fate::Wait => TaskState::Pending,
            _ => TaskState::Running,
        };
        for slot in 1..=service.replicas() {
            self.tasks.push(Task {
                meta: Some(Meta {
                    id: format!("{id}t{slot}"),
                    created_at_ns: NOW,
                    ..Meta::default()
                }),
                service_id: id.to_owned(),
                service_name: service.name().to_owned(),
                slot,
                node_id: if self.fate == Fate::Wait {
                    String::new()
                } else {
                    "n1".into()
                },
                template_version: version,
                desired: TaskState::Running.into(),
                status: Some(TaskStatus {
                    state: state.into(),
                    at_ns: NOW,
                    ..TaskStatus::default()
                }),
                verdict: (self.fate == Fate::Wait).then(|| Verdict {
                    summary: "no suitable node (1 drained)".into(),
                    ..Verdict::default()
                }),
                ..Task::default()
            });
        }
        self.services.push(service.clone());
        service
    }

    fn node(&self) -> Node {
        let mut node = node("n1", "alpha", Some(true));
        if let Some(spec) = node.spec.as_mut().filter(|_| self.drained) {
            spec.set_availability(Availability::Drain);
        }
        node
    }

    fn find(&self, reference: &str) -> Result<Service, Error> {
        self.services
            .iter()
            .find(|s| s.id() == reference || s.name() == reference)
            .cloned()
            .ok_or_else(|| Error::not_found("service", reference))
    }

    fn file(&self, kind: Kind, reference: &str) -> Result<Object, Error> {
        let mut of_kind = self.files.iter().filter(|file| file.kind() == Some(kind));
        of_kind
            .find(|file| file.id() == reference || name_of(file) == reference)
            .cloned()
            .ok_or_else(|| Error::not_found("file", reference))
    }

    fn network(&self, reference: &str) -> Result<Network, Error> {
        let mut networks = self.networks.iter();
        let found = networks.find(|n| n.id() == reference || n.name() == reference);
        found
            .cloned()
            .ok_or_else(|| Error::not_found("network", reference))
    }

    fn write(&mut self, request: WriteRequest) -> Result<Service, Error> {
        self.request_ids.push(request.request_id);
        if self.leaderless_writes > 0 {
            self.leaderless_writes -= 1;
            return Err(Error::unavailable("the swarm has no leader"));
        }
        match request.verb {
            Some(Verb::CreateService(create)) => {
                let spec = create.spec.unwrap_or_default();
                if self.find(&spec.name).is_ok() {
                    return Err(Error::new(
                        Code::Exists,
                        format!("service {} already exists", spec.name),
                    )
                    .at("name")
                    .hint("take another name"));
                }
                let id = format!("s{}", self.services.len() + 1);
                Ok(self.put(&id, spec))
            }
            Some(Verb::UpdateService(update)) => {
                let service = self.find(&update.service)?;
                if service.meta().version != update.version {
                    return Err(Error::new(Code::OutOfSequence, "update out of sequence"));
                }
                Ok(self.put(service.id(), update.spec.unwrap_or_default()))
            }
            Some(Verb::ScaleService(scale)) => {
                let service = self.find(&scale.service)?;
                let mut spec = service.spec.clone().unwrap_or_default();
                spec.mode = Some(Mode::Replicated(Replicated {
                    replicas: scale.replicas,
                }));
                Ok(self.put(service.id(), spec))
            }
            Some(Verb::RemoveService(remove)) => {
                let service = self.find(&remove.service)?;
                self.services.retain(|s| s.id() != service.id());
                Ok(service)
            }
            Some(Verb::CreateFile(create)) => {
                let meta = Meta {
                    id: format!("f{}", self.files.len() + 1),
                    created_at_ns: NOW,
                    updated_at_ns: NOW,
                    ..Meta::default()
                };
                self.files.push(file(create.kind(), &meta, create.spec));
                Ok(Service {
                    meta: Some(meta),
                    ..Service::default()
                })
            }
            Some(Verb::RemoveFile(remove)) => {
                let found = self.file(remove.kind(), &remove.reference)?;
                self.files.retain(|file| *file != found);
                Ok(Service::default())
            }
            Some(Verb::CreateNetwork(create)) => {
                let meta = Meta {
                    id: format!("n{}", self.networks.len() + 1),
                    created_at_ns: NOW,
                    ..Meta::default()
                };
                let spec = create.spec.unwrap_or_default();
                self.networks.push(Network {
                    meta: Some(meta.clone()),
                    subnets: spec.subnets.clone(),
                    spec: Some(spec),
                    ..Network::default()
                });
                Ok(Service {
                    meta: Some(meta),
                    ..Service::default()
                })
            }
            Some(Verb::RemoveNetwork(remove)) => {
                let found = self.network(&remove.network)?;
                self.networks.retain(|network| *network != found);
                Ok(Service::default())
            }
            other => {
                self.asked.extend(other);
                Ok(Service::default())
            }
        }
    }
}

fn file(kind: Kind, meta: &Meta, spec: Option<FileSpec>) -> Object {
    let meta = Some(meta.clone());
    match kind {
        Kind::Secret => Secret {
            meta,
            spec,
            ..Secret::default()
        }
        .into(),
        _ => Config {
            meta,
            spec,
            ..Config::default()
        }
        .into(),
    }
}

fn name_of(file: &Object) -> &str {
    let spec = match &file.object {
        Some(object::Object::Secret(secret)) => secret.spec.as_ref(),
        Some(object::Object::Config(config)) => config.spec.as_ref(),
        _ => None,
    };
    spec.map_or("", |spec| spec.name.as_str())
}

/// Fake manager, which also acts as the host's daemon.
#[derive(Debug, Clone, Default)]
pub struct Fake {
    pub state: Arc<Mutex<State>>,
}

impl Fake {
    fn objects(&self, list: &ListRequest) -> Vec<Object> {
        let state = self.state.lock();
        let of = |key: &str| -> Vec<&str> {
            let terms = list.filters.iter().filter(|f| f.key == key);
            terms.map(|f| f.value.as_str()).collect()
        };
        let services = of("service");
        match list.kind() {
            Kind::Service => state.services.iter().cloned().map(Object::from).collect(),
            Kind::Task => state
                .tasks
                .iter()
                .filter(|t| services.is_empty() || services.contains(&t.service_id.as_str()))
                .cloned()
                .map(Object::from)
                .collect(),
            Kind::Node => vec![state.node().into()],
            Kind::Network => {
                let names = of("name");
                let networks = state.networks.iter();
                networks
                    .filter(|n| names.is_empty() || names.contains(&n.name()))
                    .cloned()
                    .map(Object::from)
                    .collect()
            }
            kind => {
                let names = of("name");
                let files = state.files.iter().filter(|file| file.kind() == Some(kind));
                files
                    .filter(|file| names.is_empty() || names.contains(&name_of(file)))
                    .cloned()
                    .collect()
            }
        }
    }
}

type Stream<T> = BoxStream<'static, Result<T, Status>>;

#[tonic::async_trait]
impl Control for Fake {
    type WatchStream = Stream<Event>;
    type LogsStream = Stream<LogsResponse>;
    type ReachStream = Stream<ReachResponse>;
    type BackupStream = Stream<BackupPart>;
    type AuditStream = Stream<AuditResponse>;
    type VolumesStream = Stream<NodeVolumes>;
    type MoveVolumeStream = Stream<VolumeMoved>;

    async fn write(&self, request: Request<WriteRequest>) -> Answer<WriteResponse> {
        let service = self.state.lock().write(request.into_inner())?;
        Ok(Response::new(WriteResponse {
            id: service.id().to_owned(),
            object: Some(service.into()),
            ..WriteResponse::default()
        }))
    }

    async fn mark(&self, _: Request<MarkRequest>) -> Answer<StateMark> {
        Err(Status::unimplemented("mark"))
    }

    async fn get(&self, request: Request<GetRequest>) -> Answer<Object> {
        let get = request.into_inner();
        let state = self.state.lock();
        let object = match get.kind() {
            Kind::Service => state.find(&get.reference)?.into(),
            kind @ (Kind::Secret | Kind::Config) => state.file(kind, &get.reference)?,
            Kind::Network => state.network(&get.reference)?.into(),
            Kind::Cluster => Cluster {
                root_ca: Some(RootCa {
                    cert_pem: b"ROOT".to_vec(),
                    ..RootCa::default()
                }),
                ..Cluster::default()
            }
            .into(),
            Kind::Node if ["n1", "alpha", "self"].contains(&get.reference.as_str()) => {
                state.node().into()
            }
            kind => {
                return Err(
                    Error::not_found(&format!("{kind:?}").to_lowercase(), &get.reference).into(),
                );
            }
        };
        Ok(Response::new(object))
    }

    async fn list(&self, request: Request<ListRequest>) -> Answer<ListResponse> {
        let objects = self.objects(request.get_ref());
        Ok(Response::new(ListResponse {
            objects,
            version: 1,
        }))
    }

    async fn watch(&self, _: Request<WatchRequest>) -> Answer<Self::WatchStream> {
        Ok(Response::new(stream::pending().boxed()))
    }

    async fn plan(&self, _request: Request<PlanRequest>) -> Answer<PlanResponse> {
        Err(Status::unimplemented("plan"))
    }

    async fn check(&self, _: Request<CheckRequest>) -> Answer<CheckResponse> {
        Err(Status::unimplemented("check"))
    }

    async fn check_rights(&self, _: Request<CheckRightsRequest>) -> Answer<CheckRightsResponse> {
        Ok(Response::new(CheckRightsResponse::default()))
    }

    async fn explain(&self, request: Request<ExplainRequest>) -> Answer<Explanation> {
        let state = self.state.lock();
        if request.get_ref().reference.is_empty() {
            return Ok(Response::new(Explanation::default()));
        }
        let service = state.find(&request.get_ref().reference)?;
        Ok(Response::new(Explanation {
            headline: format!("{}: 0 of {} running", service.name(), service.replicas()),
            desired: service.replicas(),
            tasks: state.tasks.clone(),
            service: Some(service),
            ..Explanation::default()
        }))
    }

    async fn logs(&self, _: Request<LogsRequest>) -> Answer<Self::LogsStream> {
        let logs = self.state.lock().logs.clone();
        Ok(Response::new(
            stream::iter(logs.into_iter().map(Ok)).boxed(),
        ))
    }

    async fn reach(&self, _: Request<tonic::Streaming<ReachRequest>>) -> Answer<Self::ReachStream> {
        Err(Status::unimplemented("reach"))
    }

    async fn end_manager(&self, _: Request<EndManagerRequest>) -> Answer<EndManagerResponse> {
        Err(Error::permission("not here").into())
    }

    async fn check_networks(
        &self,
        _: Request<CheckNetworksRequest>,
    ) -> Answer<CheckNetworksResponse> {
        Ok(Response::new(CheckNetworksResponse::default()))
    }

    async fn load(&self, request: Request<LoadRequest>) -> Answer<LoadResponse> {
        let asked = request.into_inner();
        let mut load = self.state.lock().load.clone();
        let is_asked =
            |load: &Load| asked.services.is_empty() || asked.services.contains(&load.name);
        load.services.retain(is_asked);
        Ok(Response::new(load))
    }

    async fn get_unlock_key(&self, _: Request<UnlockKeyRequest>) -> Answer<UnlockKeyResponse> {
        let key = self.state.lock().unlock_key.clone();
        Ok(Response::new(UnlockKeyResponse { key }))
    }

    async fn backup(&self, _: Request<BackupRequest>) -> Answer<Self::BackupStream> {
        let parts = self.state.lock().backup.clone();
        let parts = parts
            .into_iter()
            .map(|data| Ok(BackupPart { data: data.into() }));
        Ok(Response::new(stream::iter(parts).boxed()))
    }

    async fn audit(&self, _: Request<AuditRequest>) -> Answer<Self::AuditStream> {
        Err(Error::permission("the role viewer does not allow audit").into())
    }

    async fn volumes(
        &self,
        request: Request<VolumesRequest>,
    ) -> Result<Response<Self::VolumesStream>, Status> {
        let name = request.into_inner().name;
        let mut nodes = self.state.lock().volumes.clone();
        for node in &mut nodes {
            node.volumes.retain(|v| name.is_empty() || v.name == name);
        }
        Ok(Response::new(
            stream::iter(nodes.into_iter().map(Ok)).boxed(),
        ))
    }

    async fn move_volume(
        &self,
        _: Request<MoveVolumeRequest>,
    ) -> Result<Response<Self::MoveVolumeStream>, Status> {
        Err(Error::precondition("volume data is on alpha already").into())
    }
}

#[tonic::async_trait]
impl Local for Fake {
    async fn info(&self, _: Request<InfoRequest>) -> Answer<InfoResponse> {
        Ok(Response::new(InfoResponse {
            version: "9.9.9".into(),
            hostname: "alpha".into(),
            node_id: "n1".into(),
            manager: true,
            state: SwarmState::Active.into(),
            ..InfoResponse::default()
        }))
    }

    async fn init(&self, request: Request<InitRequest>) -> Answer<InitResponse> {
        self.state.lock().inits.push(request.into_inner());
        Ok(Response::new(InitResponse {
            node_id: "n1".into(),
            addr: "10.0.0.1:2377".into(),
            worker_token: "SWMTKN-1-digest-secret".into(),
        }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Answer<JoinResponse> {
        let join = request.into_inner();
        self.state.lock().joins.push(join.clone());
        if join.remote_addrs != ["10.0.0.1:2377"] {
            return Err(Error::invalid("remote_addrs", format!("{:?}", join.remote_addrs)).into());
        }
        Ok(Response::new(JoinResponse {
            node_id: "n2".into(),
            role: Role::Worker.into(),
        }))
    }

    async fn restore(
        &self,
        _: Request<tonic::Streaming<RestoreRequest>>,
    ) -> Answer<RestoreResponse> {
        Err(Error::precondition("This node is already part of a swarm.").into())
    }

    async fn rejoin(&self, request: Request<RejoinRequest>) -> Answer<RejoinResponse> {
        Err(Error::unavailable(request.into_inner().remote_addrs.join(" ")).into())
    }

    async fn leave(&self, _: Request<LeaveRequest>) -> Answer<LeaveResponse> {
        Err(Error::precondition("this node is no part of a swarm").into())
    }

    async fn unlock(&self, _: Request<UnlockRequest>) -> Answer<UnlockResponse> {
        Err(Error::precondition("swarm is not locked").into())
    }

    async fn issue_operator(
        &self,
        _: Request<IssueOperatorRequest>,
    ) -> Answer<IssueOperatorResponse> {
        Err(Error::permission("not here").into())
    }
}
