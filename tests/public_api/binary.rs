//! Public paths of `skep`.

paths! {
    items skep: backup cli client daemon dashboard docker drill format import json shape stack
        suggest text top ui;
    items skep::backup: Content Header Identity Input Lock Opener Opening Output Recipient SWARM
        Sealing Subject VOLUME;
    methods skep::backup::Content: name named piece;
    methods skep::backup::Header: wants_passphrase;
    methods skep::backup::Identity: all_in generate recipient secret;
    methods skep::backup::Input: content open open_of wants_passphrase;
    items skep::backup::Lock: Passphrase Recipients;
    items skep::backup::Opener: Passphrase Identities;
    items skep::backup::Output: Stdout File;
    methods skep::backup::Output: create failed finish;
    items skep::cli: Cli CommandError CommandResult Connection Exit Session main;
    all_fields skep::cli::CommandError: exit error;
    methods skep::cli::CommandError: new said usage;
    all_fields skep::cli::Connection: socket host context timeout;
    items skep::cli::Exit: Ok Failed Usage NotPlaced NotConverged NotPlanned As;
    methods skep::cli::Exit: status;
    methods skep::cli::Session: client local_client new timeout;
    items skep::client: Bundle Care Changes Client ContainerMessage ContainerStream Contexts Current
        DEFAULT_CONTEXT DEFAULT_SOCKET Follower Heard HeldVolume Holds Line Listener Measures Part
        Scope Speaker Target Tasks Transport Volumes current managers parse_bundle split_volume term
        write_private write_secret;
    all_fields skep::client::Bundle: name cluster_id managers root_pem cert_pem key_pem;
    methods skep::client::Bundle: peer;
    methods skep::client::Care: leaves_running lost new;
    all_fields skep::client::Changes: nodes services networks tasks events;
    methods skep::client::Client: audit backup check check_networks check_reach cluster connect
        control credentials demoted explain get images info inside inside_for is_local list load
        local logs mark move_volume network networks node nodes plan reach reach_volumes
        refused_reach refused_write remove_volume renew service service_at services
        services_in_brief task tasks tasks_to_count through timeout unlock_key volume volumes watch
        write;
    items skep::client::ContainerMessage: Data End;
    all_fields skep::client::ContainerStream: names to from;
    methods skep::client::Contexts: check_free choose current load names of_user remove save;
    all_fields skep::client::Current: task error failures;
    methods skep::client::Follower: changed read start;
    all_fields skep::client::HeldVolume: node_id node volume;
    methods skep::client::Holds: add is_empty keep new release;
    methods skep::client::Listener: next whole;
    all_fields skep::client::Measures: before after stop service_id;
    items skep::client::Scope: All Ids;
    methods skep::client::Speaker: end size;
    items skep::client::Target: Socket Managers;
    all_fields skep::client::Tasks: by_service all;
    all_fields skep::client::Volumes: held silent;
    methods skep::client::Volumes: references;
    items skep::daemon: Args Settings addr run small_pages;
    all_fields skep::daemon::Args: config data_dir socket docker_socket docker_tcp tlscacert tlscert
        tlskey group engine hostname listen_addr advertise_addr peer_port remove_images_after
        generic_resource metrics_addr log_level log_format cert_expiry_seconds;
    all_fields skep::daemon::Settings: data_dir socket docker_socket docker_tcp group engine_socket
        hostname listen_addr listen_setting advertise_addr peer_port remove_images_after generic
        metrics_addr log_level log_json cert_expiry_ns;
    methods skep::daemon::Settings: files_dir resolve;
    items skep::daemon::addr: Interface advertise data_path interfaces listen still_here;
    all_fields skep::daemon::addr::Interface: name ip;
    items skep::dashboard: Dashboard Mode;
    methods skep::dashboard::Dashboard: bind serve url url_once;
    items skep::dashboard::Mode: Operator Wall;
    items skep::docker: Door Face Listener Router serve;
    items skep::docker::Listener: Socket Tcp;
    methods skep::docker::Listener: tcp;
    methods skep::docker::Router: new;
    items skep::drill: Call Client Manager Mode Options Progress Report Sample Survivors json label
        plan run run_watched summary text;
    items skep::drill::Call: Write Read;
    all_fields skep::drill::Client: at call;
    all_fields skep::drill::Manager: node_id hostname addr channel;
    methods skep::drill::Manager: all;
    items skep::drill::Mode: Kill Stop Cut;
    methods skep::drill::Mode: done;
    all_fields skep::drill::Options: mode rounds cut_for clients pause settle patience;
    methods skep::drill::Progress: clients ended_at samples;
    all_fields skep::drill::Report: round mode old_leader new_leader new_leader_after
        first_write_after first_read_after clients writes_acknowledged writes_lost tasks_watched
        tasks_changed back_after ended_at samples;
    all_fields skep::drill::Sample: client call started ended result;
    all_fields skep::drill::Survivors: leader term others;
    items skep::format: Column Listing Template;
    all_fields skep::format::Column: field header by_default;
    methods skep::format::Column: extra shown;
    methods skep::format::Listing: new push render;
    methods skep::format::Template: parse;
    items skep::import: Imported System docker file import kube_objects remarks;
    all_fields skep::import::Imported: file remarks;
    items skep::import::System: Kube Nomad Marathon;
    items skep::import::docker: DockerObjects ExistingNames Here Plan Secret There plan;
    all_fields skep::import::docker::DockerObjects: services configs secrets networks nodes;
    all_fields skep::import::docker::ExistingNames: services configs secrets networks nodes;
    all_fields skep::import::docker::Plan: networks configs labels secrets services present refused
        remarks;
    methods skep::import::docker::Plan: is_empty waits_for;
    all_fields skep::import::docker::Secret: name command service;
    items skep::import::file: Amounts Attachment Check Content Dependency Deploy File Gpus Logging
        Mount MountBind MountTmpfs MountVolume Network Placement Port Preference Reference Resources
        Restart Rollout Scale Schedule Service Skep Text Volume;
    all_fields skep::import::file::Amounts: cpus memory pids devices;
    all_fields skep::import::file::Attachment: aliases;
    all_fields skep::import::file::Check: test interval timeout retries start_period;
    all_fields skep::import::file::Content: content external;
    all_fields skep::import::file::Dependency: condition;
    all_fields skep::import::file::Deploy: mode replicas endpoint_mode labels update_config
        restart_policy placement resources;
    all_fields skep::import::file::File: name services networks volumes configs secrets;
    methods skep::import::file::File: keep print;
    all_fields skep::import::file::Gpus: capabilities count;
    all_fields skep::import::file::Logging: driver options;
    all_fields skep::import::file::Mount: r#type source target read_only bind volume tmpfs;
    all_fields skep::import::file::MountBind: propagation create_host_path;
    all_fields skep::import::file::MountTmpfs: size;
    all_fields skep::import::file::MountVolume: subpath nocopy;
    all_fields skep::import::file::Network: name external;
    all_fields skep::import::file::Placement: constraints preferences max_replicas_per_node;
    all_fields skep::import::file::Port: target published host_ip protocol mode;
    all_fields skep::import::file::Preference: spread;
    all_fields skep::import::file::Reference: source target uid gid mode;
    all_fields skep::import::file::Resources: limits reservations;
    all_fields skep::import::file::Restart: condition delay max_attempts window;
    methods skep::import::file::Restart: after_failures;
    all_fields skep::import::file::Rollout: parallelism delay monitor failure_action order;
    all_fields skep::import::file::Scale: min max cpu memory window;
    all_fields skep::import::file::Schedule: cron timezone concurrency missed history_limit
        suspended;
    all_fields skep::import::file::Service: image entrypoint command environment working_dir user
        group_add hostname tty stdin_open init ports network_mode networks extra_hosts dns
        dns_search dns_opt volumes devices configs secrets depends_on healthcheck read_only
        privileged cap_add cap_drop security_opt sysctls ulimits shm_size pids_limit stop_signal
        stop_grace_period logging labels deploy skep;
    methods skep::import::file::Service: publish publish_at;
    all_fields skep::import::file::Skep: schedule max_concurrent max_unavailable drain_period
        progress_deadline canary auto_promote priority virtual_ports anti_affinity scale role
        container;
    methods skep::import::file::Text: as_str followed_by of_environment variable;
    all_fields skep::import::file::Volume: name driver driver_opts labels external;
    items skep::import::remarks: Remarks;
    methods skep::import::remarks::Remarks: lines on;
    items skep::json: Cluster Event File Head NetworkIndex Node Service ServiceSpec Task Version
        action_word filter_word pretty value;
    methods skep::json::File: of;
    methods skep::json::Service: new;
    methods skep::json::Task: new;
    items skep::stack: Build DesiredService Disk FileOf Files Loaded NAMESPACE OF_THE_ENGINE Options
        Stack Wanted convert load variables;
    all_fields skep::stack::Build: context dockerfile inline target network args labels no_cache
        pull;
    methods skep::stack::Build: words;
    all_fields skep::stack::DesiredService: spec counted build must_build companions;
    all_fields skep::stack::FileOf: kind spec;
    all_fields skep::stack::Loaded: tree variables warnings unfilled;
    methods skep::stack::Loaded: name print;
    all_fields skep::stack::Options: files env_files profiles unfilled;
    all_fields skep::stack::Stack: name services files networks external warnings;
    items skep::stack::variables: Rules Source;
    items skep::stack::variables::Rules: Compose Plain Nomad;
    all_fields skep::stack::variables::Source: file rules outside warnings;
    methods skep::stack::variables::Source: read;
    items skep::suggest: key nearest unknown;
    items skep::text: decode odd_blank;
    items skep::top: Options run;
    all_fields skep::top::Options: service colour unicode;
    items skep::ui: Captured Color Progress Ui full human plain progress secret table terminal;
    methods skep::ui::Captured: err out;
    items skep::ui::Color: Auto Always Never;
    methods skep::ui::Progress: end footer is_live now_ns overall rows;
    methods skep::ui::Ui: bytes captured data error error_bytes flush hint is_coloured
        is_out_terminal line now_ns out_columns progress standard status warning;
    items skep::ui::full: Full;
    methods skep::ui::full::Full: draw enter events forget size suspend;
    items skep::ui::human: ago bytes cpus duration exact generic rfc3339 rfc3339_fixed utc;
    items skep::ui::plain: one_line plain;
    items skep::ui::progress: Progress bar;
    items skep::ui::secret: read;
    items skep::ui::table: columns columns_with ellipsis natural width;
    items skep::ui::terminal: Raw is_stdin size;
    methods skep::ui::terminal::Raw: stdin;
}
