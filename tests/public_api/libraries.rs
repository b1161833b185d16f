//! Public paths of `skep_proto` outside `v1`, `skep_archive` and `skep_kube`.

paths! {
    items skep_proto: Code DESCRIPTORS Error LEVEL Result access answer backup base36 bases bech32
        companions defaults error files filters format image names objects registry seal shares
        template token transport turns unlock v1;
    items skep_proto::Code: Internal Invalid NotFound Ambiguous Exists OutOfSequence Precondition
        Permission Unavailable Timeout NotManager Unsupported Exhausted;
    methods skep_proto::Code: as_str_name from_i32 from_str_name is_valid;
    all_fields skep_proto::Error: code object field message hint;
    methods skep_proto::Error: code is_retryable not_found set_code;
    items skep_proto::access: ANSWER_BYTES_MAX AccessLayer Guarded METHODS Method Who held method;
    all_fields skep_proto::access::Method: path who message_bytes_max concurrent_max per_second_max;
    items skep_proto::access::Who: Anyone Nodes Viewers Deployers Operators Administrators Managers
        Socket;
    methods skep_proto::access::Who: admit least;
    items skep_proto::answer: Answer Writer queue;
    items skep_proto::backup: Decoder FORMAT Item MARK end first_line first_line_of head object;
    methods skep_proto::backup::Decoder: finish item push;
    items skep_proto::backup::Item: Head Object;
    items skep_proto::base36: encode is_base36;
    items skep_proto::bases: cpu_base memory_base;
    items skep_proto::bech32: decode encode;
    items skep_proto::companions: reference split;
    items skep_proto::defaults: RESTART_DELAY_NS_DEFAULT RESTART_MAX_DELAY_NS_DEFAULT
        STOP_GRACE_PERIOD_NS_DEFAULT UPDATE_MONITOR_NS_DEFAULT UPDATE_PROGRESS_DEADLINE_NS_DEFAULT;
    items skep_proto::error: Code Error Result TEXT_BYTES_MAX;
    items skep_proto::files: Holdings SECRETS_FOLDER;
    methods skep_proto::files::Holdings: lacks told;
    items skep_proto::filters: BYTES_MAX TERMS_MAX check;
    items skep_proto::format: Format Step forget;
    all_fields skep_proto::format::Format: name steps;
    methods skep_proto::format::Format: open;
    items skep_proto::image: digest followed_tag is_reference name_tag;
    items skep_proto::names: ACCESS_LABEL EPHEMERAL_LABEL GPU_KIND INPUT_ONCE_LABEL
        KUBE_DEFAULT_SPACE KUBE_LABEL KUBE_NAME_LABEL KUBE_OBJECT_LABEL KUBE_SPACE_LABEL STACK_LABEL
        Words;
    items skep_proto::objects: Filed Identified;
    items skep_proto::registry: config_path credentials_for registry;
    items skep_proto::seal: KEY_BYTES Key KeyId OVERHEAD_BYTES name random sealed_with;
    methods skep_proto::seal::Key: from_secret generate id open seal secret;
    items skep_proto::shares: Shares;
    items skep_proto::template: Allowance Contents EXPANDED_BYTES_MAX Facts Fault check check_file
        expand expand_file expand_name has_any prepare;
    methods skep_proto::template::Allowance: begin;
    all_fields skep_proto::template::Facts: service_id service_name service_labels node_id hostname
        architecture os task_id task_name slot;
    all_fields skep_proto::template::Fault: line column message;
    items skep_proto::token: JoinToken SECRET_BYTES root_digest;
    methods skep_proto::token::JoinToken: digest matches new parse;
    items skep_proto::transport: AcceptOptions Accepted Behalf CERT_BACKDATE_NS Caller
        CredentialError Credentials DEFAULT_PORT DialOptions Expired FORWARDED_METADATA Inside
        Origin Peer PeerInfo PeerRole TlsConnection Trust VIA_METADATA accept accept_apart
        accept_by_role accept_with caller dial dial_lazy listen tune validity_ns with_port;
    all_fields skep_proto::transport::AcceptOptions: pending_max handshakes_max handshake_timeout
        turn_timeout user_timeout strangers_max stranger_timeout;
    all_fields skep_proto::transport::Accepted: managers members strangers;
    all_fields skep_proto::transport::Behalf: caller origin;
    items skep_proto::transport::Caller: Local Certified Unknown;
    methods skep_proto::transport::Caller: remote require;
    items skep_proto::transport::CredentialError: Pem Empty Subject Tls Verifier;
    methods skep_proto::transport::Credentials: cert_pem from_pem peer replace root_pem
        sign_renewal;
    all_fields skep_proto::transport::DialOptions: connect_timeout handshake_timeout
        keepalive_interval keepalive_timeout user_timeout window_bytes node_id;
    all_fields skep_proto::transport::Expired: peer issued_ns;
    methods skep_proto::transport::Expired: verify;
    all_fields skep_proto::transport::Origin: user role via from;
    methods skep_proto::transport::Origin: is_daemon local;
    all_fields skep_proto::transport::Peer: node_id role cluster_id not_after_ns;
    methods skep_proto::transport::Peer: from_certificate;
    all_fields skep_proto::transport::PeerInfo: peer remote;
    items skep_proto::transport::PeerRole: Manager Worker Operator Viewer Deployer LimitedOperator;
    methods skep_proto::transport::PeerRole: context from_unit of_context unit;
    items skep_proto::transport::Trust: Credentials Root Nobody;
    items skep_proto::turns: Turns;
    methods skep_proto::turns::Turns: done join leave new wait;
    items skep_proto::unlock: UnlockKey;
    methods skep_proto::unlock::UnlockKey: from_bytes key parse;
    items skep_archive: Bounded NOTE_BYTES_MAX;
    items skep_kube: DEPTH_MAX at by_label discovery failure gzip is_within kinds list openapi patch
        schema selector socket spdy strict table text wire;
    items skep_kube::by_label: ByLabel pairs;
    items skep_kube::discovery: groups one_group resources versions;
    items skep_kube::failure: Failure;
    all_fields skep_kube::failure::Failure: code reason message details;
    methods skep_kube::failure::Failure: conflict exists expired invalid no_method no_page not_found
        precondition status too_large;
    items skep_kube::gzip: gzip;
    items skep_kube::kinds: KINDS Kind Part find group_version groups named;
    all_fields skep_kube::kinds::Kind: group version plural singular kind is_namespaced verbs short
        is_in_all parts;
    methods skep_kube::kinds::Kind: api_version qualified resource;
    all_fields skep_kube::kinds::Part: name group version kind verbs;
    items skep_kube::list: List;
    methods skep_kube::list::List: finish of_objects of_rows push;
    items skep_kube::openapi: V2 V2_TYPE document index;
    items skep_kube::patch: Refused apply diff json_patch merge strategic;
    items skep_kube::schema: Field Shape Type field fields messages;
    all_fields skep_kube::schema::Field: number name of shape is_optional merge_key;
    items skep_kube::schema::Shape: One List Map;
    items skep_kube::schema::Type: Text Bool Int Bytes Time Quantity IntOrText Any Message;
    items skep_kube::selector: Fields Labels PARTS_MAX check_size;
    methods skep_kube::selector::Fields: fit parse unknown wanted;
    methods skep_kube::selector::Labels: asked fit is_empty of of_service parse;
    items skep_kube::socket: ACCEPT Malformed Message Reader binary close data pong;
    items skep_kube::socket::Message: Data Ping Close;
    methods skep_kube::socket::Reader: feed message;
    items skep_kube::spdy: Connection Event Malformed Opened Reason data ping reset;
    methods skep_kube::spdy::Connection: accept event feed;
    items skep_kube::spdy::Event: Opened Data Reset Ping GoAway;
    all_fields skep_kube::spdy::Opened: stream headers is_last;
    methods skep_kube::spdy::Opened: header;
    items skep_kube::spdy::Reason: Refused Cancelled;
    items skep_kube::strict: check prune;
    items skep_kube::table: Include table;
    items skep_kube::table::Include: None Metadata Object;
    methods skep_kube::table::Include: of;
    items skep_kube::wire: MAGIC Malformed decode;
    items skep_kube::wire::Malformed: NoMagic Truncated WrongType NoText TooDeep;
}
