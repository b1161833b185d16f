//! Tests of networks with Docker's commands and flags.

use skep_proto::v1::write_request::Verb;

use super::fake::Host;
use crate::cli::Exit;

async fn lines(host: &Host, line: &str) -> Vec<String> {
    let said = host.skep(line).await;
    assert_eq!(said.exit, Exit::Ok, "{line}: {}", said.err);
    said.out.lines().map(str::to_owned).collect()
}

#[tokio::test]
async fn create_list_inspect_and_remove_work() {
    let host = Host::start().await;
    let create = "network create --driver overlay --attachable --subnet 10.9.0.0/24";
    let id = lines(&host, &format!("{create} back")).await.concat();
    lines(&host, "network create front").await;
    let listed = lines(
        &host,
        "network ls --format {{.Name}}:{{.Driver}}:{{.Scope}}",
    )
    .await;
    assert_eq!(listed, ["back:overlay:swarm", "front:overlay:swarm"]);
    assert_eq!(
        lines(&host, "network ls -q -f name=back").await,
        [id.as_str()]
    );
    let format = "{{.Name}}:{{.Attachable}}:{{.IPAM.Config}}";
    let inspect = format!("network inspect --verbose --format {format} back");
    assert_eq!(
        lines(&host, &inspect).await,
        ["back:true:[map[Subnet:10.9.0.0/24]]"]
    );
    assert_eq!(lines(&host, "network rm back").await, ["back"]);
    let said = host.skep("network rm back front").await;
    assert_eq!((said.exit, said.out.as_str()), (Exit::Failed, "front\n"));
    assert!(lines(&host, "network rm --force back").await.is_empty());
}

#[tokio::test]
async fn prune_requires_confirmation() {
    let host = Host::start().await;
    let said = host.skep("network prune").await;
    assert_eq!(said.exit, Exit::Usage, "{}", said.err);
    assert!(said.err.contains("dangling=true"), "{}", said.err);
    lines(
        &host,
        "network prune -f --filter label!=keep --filter until=1767323045",
    )
    .await;
    let state = host.state();
    let [Verb::PruneNetworks(prune)] = state.asked.as_slice() else {
        panic!("{:?}", state.asked);
    };
    let terms = prune
        .filters
        .iter()
        .map(|t| (t.key.as_str(), t.value.as_str()));
    let terms: Vec<_> = terms.collect();
    assert_eq!(
        terms,
        [("label!", "keep"), ("until", "1767323045.000000000")]
    );
}

#[tokio::test]
async fn services_join_and_leave_networks_by_name() {
    let host = Host::start().await;
    lines(&host, "network create back").await;
    lines(&host, "network create front").await;
    let create = "service create --detach --name web --network front";
    lines(&host, &format!("{create} --endpoint-mode dnsrr nginx")).await;
    // Managers store ids instead of names.
    for service in &mut host.state().services {
        let task = service.spec.as_mut().unwrap().task.as_mut().unwrap();
        task.networks[0].network = "n2".into();
    }
    let update = "service update --detach --network-rm front --network-add name=back,alias=www";
    lines(&host, &format!("{update} web")).await;
    let task = host.state().services[0].spec.clone().unwrap().task.unwrap();
    assert_eq!(task.networks.len(), 1);
    assert_eq!(task.networks[0].network, "n1");
    assert_eq!(task.networks[0].aliases, ["www"]);
    let pretty = lines(&host, "service inspect --pretty web")
        .await
        .join("\n");
    assert!(pretty.contains("Networks: back"), "{pretty}");
    assert!(pretty.contains("Endpoint Mode:\tdnsrr"), "{pretty}");
}

#[tokio::test]
async fn swarm_init_passes_on_network_flags() {
    let host = Host::start().await;
    let init = "swarm init --default-addr-pool 10.20.0.0/16,10.30.0.0/16 \
                --default-addr-pool-mask-length 24 --data-path-port 5000 --data-path-addr eth1";
    lines(&host, init).await;
    lines(&host, "swarm init --data-path-addr eth1").await;
    lines(&host, "swarm join --token t --data-path-addr eth1 10.0.0.1").await;
    let state = host.state();
    let [all, addr] = state.inits.as_slice() else {
        panic!("{:?}", state.inits);
    };
    let spec = all.spec.clone().unwrap();
    assert_eq!(spec.address_pools, ["10.20.0.0/16", "10.30.0.0/16"]);
    assert_eq!((spec.subnet_bits, spec.data_path_port), (24, 5000));
    assert_eq!(
        (addr.spec.as_ref(), addr.data_path_addr.as_str()),
        (None, "eth1")
    );
    assert_eq!(state.joins[0].data_path_addr, "eth1");
}
