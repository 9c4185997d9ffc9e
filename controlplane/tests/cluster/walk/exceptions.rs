//! The parameters of endpoints and the flags of commands for which the walks see no effect, with the reasons.
//!
//! Besides these, `--stale` changes no write: it only permits an older answer, and Consul's commands accept it too.

/// A reason, and what it applies to: endpoints or commands, with the names of their parameters or flags.
type Exception = (&'static str, &'static [(&'static str, &'static str)]);

const EXCEPTIONS: &[Exception] = &[
    (
        "The endpoint needs no token.",
        &[
            ("GET /v1/acl/replication", "token"),
            ("GET /v1/agent/changes", "token"),
            ("GET /v1/agent/connect/ca/roots", "token"),
            ("GET /v1/agent/service-tokens", "token"),
            ("GET /v1/agent/version", "token"),
            ("GET /v1/catalog/datacenters", "token"),
            ("GET /v1/connect/ca/roots", "token"),
            ("GET /v1/coordinate/datacenters", "token"),
            ("GET /v1/internal/ui/oidc-auth-methods", "token"),
            ("GET /v1/openapi.json", "token"),
            ("GET /v1/status/leader", "token"),
            ("GET /v1/status/peers", "token"),
            ("GET /v1/weft/machine-settings", "token"),
            ("GET /v1/weft/openapi.json", "token"),
            ("POST /v1/acl/login", "token"),
            ("POST /v1/acl/oidc/auth-url", "token"),
            ("POST /v1/acl/oidc/callback", "token"),
            ("PUT /v1/acl/bootstrap", "token"),
        ],
    ),
    (
        "The response is an endless stream.",
        &[
            ("GET /v1/agent/metrics/stream", "pretty"),
            ("GET /v1/agent/monitor", "logjson loglevel pretty"),
            ("GET /v1/weft/stream", "consistent index max_stale pretty stale topics"),
            ("GET /v1/weft/tap", "from method ns path service status to"),
        ],
    ),
    (
        "The query waits for a different hash or index instead of a greater index.",
        &[
            ("GET /v1/agent/changes", "index wait"),
            ("GET /v1/agent/service/{service_id}", "hash"),
            ("GET /v1/event/list", "index wait"),
            ("GET /v1/weft/status", "index wait"),
        ],
    ),
    (
        "As in Consul, the object is in no namespace, or an ID selects it. Consul's clients send `ns` with every request.",
        &[
            ("DELETE /v1/connect/intentions/{intention_id}", "ns"),
            ("DELETE /v1/query/{query_id}", "ns"),
            ("GET /v1/agent/service-tokens", "ns"),
            ("GET /v1/catalog/datacenters", "ns"),
            ("GET /v1/connect/intentions/{intention_id}", "ns"),
            ("GET /v1/exported-services", "ns"),
            ("GET /v1/imported-services", "ns"),
            ("GET /v1/internal/ui/catalog-overview", "ns"),
            ("GET /v1/internal/ui/exported-services", "ns"),
            ("GET /v1/internal/ui/metrics-proxy/{path}", "ns"),
            ("GET /v1/query", "ns"),
            ("GET /v1/query/{query}/execute", "ns"),
            ("GET /v1/query/{query}/explain", "ns"),
            ("GET /v1/query/{query_id}", "ns"),
            ("PUT /v1/connect/intentions/{intention_id}", "ns"),
        ],
    ),
    (
        "The parameter selects among calls or connected proxies, and this test starts no proxy.",
        &[
            ("DELETE /v1/weft/edges/remembered", "from ns to"),
            ("GET /v1/weft/edges", "brief from local needs ns service to"),
            ("GET /v1/weft/edges/history", "from local ns service subset to"),
            ("GET /v1/weft/edges/outgoing", "from ns service subset to"),
            ("GET /v1/weft/edges/remembered", "from local needs ns service to"),
            ("GET /v1/weft/plain-callers", "ns to"),
            ("GET /v1/weft/proxies", "brief detailed"),
            ("GET /v1/weft/proxies/{node}/{id}/resources", "full"),
            ("GET /v1/weft/refusals", "from local ns service to"),
            ("GET /v1/weft/verify", "port subset"),
        ],
    ),
    (
        "A canary needs connected proxies, so the tests of canaries try its guards.",
        &[
            ("GET /v1/weft/canaries", "ns"),
            ("POST /v1/weft/canaries/{service}", "cut dry-run enforced override policy-index"),
            ("PUT /v1/weft/canaries/{service}", "cut dry-run enforced override policy-index"),
        ],
    ),
    (
        "`stale` permits an older answer, but the endpoint gives none: people act on it as on a fact of the present.",
        &[
            ("GET /v1/operator/autopilot/health", "stale"),
            ("GET /v1/operator/autopilot/state", "stale"),
            ("GET /v1/weft/ca/certificates", "stale"),
            ("GET /v1/weft/ca/revocations", "stale"),
            ("GET /v1/weft/impact/delete-peering/{name}", "stale"),
            ("GET /v1/weft/impact/force-rotation", "stale"),
            ("GET /v1/weft/impact/forget/{datacenter}", "stale"),
            ("GET /v1/weft/impact/promote", "stale"),
            ("GET /v1/weft/trial/{id}", "stale"),
        ],
    ),
    ("The answer lists transparent machines, and this test starts none.", &[("GET /v1/weft/listeners", "node")]),
    ("The parameter needs a failed member.", &[("PUT /v1/agent/force-leave/{node}", "prune")]),
    ("The parameter needs more than 100 services.", &[("GET /v1/weft/topology", "brief")]),
    ("The parameter needs the setting `acl.reveal_secrets`.", &[("GET /v1/acl/tokens", "hide-secret")]),
    ("As in Consul, each datacenter knows all.", &[("catalog datacenters", "--datacenter")]),
    (
        "The commands begin with Kubernetes, which this test lacks.",
        &[
            ("k8s default-deny", "--datacenter --namespace --token"),
            ("k8s require-mtls", "--datacenter --namespace --token"),
        ],
    ),
    (
        "A revision may span namespaces, and its number selects it as a full name would.",
        &[("history diff", "--namespace"), ("rollback", "--namespace")],
    ),
    (
        "The flags apply to a sidecar that this test lacks. The e2e test of the command uses them.",
        &[("protect", "--namespace --note")],
    ),
    (
        "The namespace applies to identities, after a read that fails here.",
        &[("acl role update", "--namespace"), ("acl token update", "--namespace")],
    ),
    (
        "The commands read all namespaces, and filter the answer.",
        &[("grant revoke", "--namespace"), ("intention suggest", "--namespace"), ("lint", "--namespace")],
    ),
    ("A new cluster has nothing to adopt.", &[("operator defaults adopt", "--note --keep-callers")]),
    ("The namespace is part of the address that the command opens.", &[("ui", "--namespace")]),
    ("The command sends no request.", &[("acl translate-rules", "--datacenter --token")]),
];

fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    let rows = EXCEPTIONS.iter().flat_map(|(_, rows)| *rows);
    rows.flat_map(|(subject, names)| names.split(' ').map(move |name| (*subject, name)))
}

/// Whether a parameter of an endpoint, or a flag of a command, is an exception.
pub(super) fn covers(subject: &str, name: &str) -> bool {
    all().any(|exception| exception == (subject, name))
}

/// Asserts that no exception is about something that has been removed.
pub(super) fn assert_known(exists: impl Fn(&str, &str) -> bool) {
    let unknown = Vec::from_iter(all().filter(|(subject, name)| !exists(subject, name)));
    assert!(unknown.is_empty(), "{unknown:?}");
}
