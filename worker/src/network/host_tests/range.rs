//! A range of ports that is published under other numbers.

use super::*;

#[test]
fn each_port_of_a_range_leads_to_its_own() {
    let Some(swarm) = Swarm::new() else { return };
    let port = |published_port| PortConfig {
        published_port,
        target_port: published_port - 9000,
        ..PortConfig::default()
    };
    let mut tables = swarm.tables();
    tables.backends[0].ports = (9078..9083).map(port).collect();
    let both = ["web1", "web2"];
    // The rule for a single task has another form.
    for (revision, tasks, sticky) in [(2, 2, false), (3, 2, true), (4, 1, false)] {
        tables.revision = revision;
        tables.backends[0].sticky = sticky;
        tables.backends[0].endpoints.truncate(tasks);
        swarm.tell(&tables);
        let (host, client) = (&swarm.hosts[2].addr, "10.78.0.99");
        for (host, client) in [
            (host.clone(), client.to_owned()),
            (format!("[{}]", twin(host)), twin(client)),
        ] {
            let answers = swarm.answers(&swarm.client, &format!("{host}:9080"));
            let possible = both[..tasks].iter();
            let possible: Vec<_> = possible
                .map(|task| format!("{task} sees {client}"))
                .collect();
            assert_eq!(answers.len(), if sticky { 1 } else { tasks }, "{answers:?}");
            assert!(answers.iter().all(|a| possible.contains(a)), "{answers:?}");
            // The tasks listen on port 80 only.
            assert_eq!(swarm.client.ask(&format!("{host}:9081")), None);
        }
    }
}
