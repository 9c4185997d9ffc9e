//! All annotations of ingress-nginx, whose list is final, and what weft does with each. The manual's tables are generated from it.

use Support::{Carried, ClosesHost, ClosesPaths, Harmless, Missing};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Support {
    /// weft has the same feature.
    Carried,
    /// It restricts nothing, and applications do not notice its absence.
    Harmless,
    /// It restricts nothing, but applications may notice its absence.
    Missing,
    /// It restricts the paths of its Ingress in a way that weft cannot.
    ClosesPaths,
    /// It restricts all Ingresses of its hosts in such a way.
    ClosesHost,
}

pub(crate) struct Row {
    pub(crate) support: Support,
    /// Without their prefix, and separated by spaces.
    pub(crate) names: &'static str,
    pub(crate) effect: &'static str,
}

/// The row of an annotation; `None` for a name that ingress-nginx ignores too.
pub(super) fn find(name: &str) -> Option<&'static Row> {
    ROWS.iter().find(|row| row.names.split(' ').any(|known| known == name))
}

pub(crate) const ROWS: &[Row] = &[
    Row {
        support: Carried,
        names: "allowlist-source-range whitelist-source-range denylist-source-range",
        effect: "[allow or deny client addresses](gateways.md#address-lists)",
    },
    Row {
        support: Carried,
        names: "ssl-redirect force-ssl-redirect",
        effect: "control the redirect to HTTPS. If a load balancer terminates TLS, \
                 [set `xff_num_trusted_hops`](gateways.md#behind-a-load-balancer) and use `force-ssl-redirect`",
    },
    Row {
        support: Carried,
        names: "use-regex rewrite-target",
        effect: "allow RE2 paths in this Ingress; `rewrite-target` also rewrites them, or redirects if it is a URL. \
                 All paths of the host then ignore case",
    },
    Row {
        support: Carried,
        names: "app-root upstream-vhost x-forwarded-prefix",
        effect: "redirect `/`, replace the `Host` header, and add the prefix header",
    },
    Row {
        support: Carried,
        names: "enable-cors cors-allow-origin cors-allow-methods cors-allow-headers cors-expose-headers \
                cors-allow-credentials cors-max-age",
        effect: "set a [CORS policy](routing.md#cors). Credentials are allowed only for named origins",
    },
    Row {
        support: Carried,
        names: "proxy-read-timeout proxy-send-timeout",
        effect: "set the idle timeout to the larger value",
    },
    Row {
        support: Carried,
        names: "backend-protocol",
        effect: "must be `HTTP`, `HTTPS`, `GRPC` or `GRPCS`. As in ingress-nginx, the backend's certificate is not verified, \
                 unless you add a `BackendTLSPolicy`",
    },
    Row {
        support: Carried,
        names: "auth-url auth-signin auth-signin-redirect-param auth-response-headers auth-method auth-snippet \
                auth-proxy-set-headers",
        effect: "[ask an authorization service](kubernetes-ingress.md#external-authorization) about each request",
    },
    Row {
        support: Carried,
        names: "auth-tls-secret auth-tls-verify-client auth-tls-verify-depth auth-tls-pass-certificate-to-upstream",
        effect: "[require client certificates](kubernetes-ingress.md#client-certificates) for the whole host",
    },
    Row {
        support: Carried,
        names: "ssl-ciphers",
        effect: "limits the host's cipher suites for TLS 1.2. Unless it only lists names, the host requires TLS 1.3",
    },
    Row {
        support: Carried,
        names: "limit-rps limit-rpm limit-burst-multiplier",
        effect: "[limit the requests of each client](gateways.md#a-rate-limit-for-each-client) at each gateway pod, with status 429 instead of 503",
    },
    Row {
        support: Carried,
        names: "affinity session-cookie-name session-cookie-path session-cookie-max-age session-cookie-expires upstream-hash-by",
        effect: "choose the pod by the hash of a cookie, the client's address, a header or a query parameter. \
                 When the number of pods changes, some clients move to another pod",
    },
    Row {
        support: Carried,
        names: "permanent-redirect permanent-redirect-code temporal-redirect temporal-redirect-code",
        effect: "redirect to a URL without a query. It may end with `$request_uri`",
    },
    Row {
        support: Carried,
        names: "proxy-body-size",
        effect: "[limits the size of request bodies](gateways.md#request-body-size), unless it is `0`",
    },
    Row {
        support: Harmless,
        names: "client-body-buffer-size proxy-buffer-size proxy-buffering proxy-buffers-number proxy-busy-buffers-size \
                proxy-max-temp-file-size proxy-request-buffering proxy-connect-timeout proxy-http-version \
                proxy-next-upstream proxy-next-upstream-timeout proxy-next-upstream-tries connection-proxy-header \
                service-upstream load-balance http2-push-preload ssl-prefer-server-ciphers preserve-trailing-slash \
                relative-redirects use-port-in-redirects",
        effect: "tune nginx",
    },
    Row {
        support: Harmless,
        names: "enable-access-log enable-rewrite-log enable-opentelemetry opentelemetry-operation-name \
                opentelemetry-trust-incoming-span",
        effect: "configure nginx's logs and traces",
    },
    Row {
        support: Harmless,
        names: "affinity-canary-behavior affinity-mode session-cookie-change-on-failure upstream-hash-by-subset \
                upstream-hash-by-subset-size auth-realm auth-secret-type auth-always-set-cookie auth-cache-duration \
                auth-cache-key auth-keepalive auth-keepalive-requests auth-keepalive-share-vars auth-keepalive-timeout \
                canary-by-cookie canary-by-header canary-by-header-pattern \
                canary-by-header-value canary-weight canary-weight-total limit-rate-after mirror-host mirror-request-body \
                modsecurity-transaction-id fastcgi-index fastcgi-params-configmap proxy-redirect-to \
                disable-proxy-intercept-errors proxy-ssl-ciphers proxy-ssl-name proxy-ssl-protocols proxy-ssl-server-name \
                proxy-ssl-verify-depth",
        effect: "only refine a feature that another annotation turns on",
    },
    Row {
        support: Missing,
        names: "session-cookie-conditional-samesite-none session-cookie-domain session-cookie-samesite session-cookie-secure",
        effect: "the cookie for affinity lacks this attribute",
    },
    Row {
        support: Missing,
        names: "satisfy limit-allowlist limit-whitelist",
        effect: "every client must pass all restrictions",
    },
    Row {
        support: Missing,
        names: "auth-tls-error-page",
        effect: "the handshake of a client without a valid certificate fails",
    },
    Row {
        support: Missing,
        names: "auth-request-redirect",
        effect: "the authorization service gets the request's own path",
    },
    Row { support: Missing, names: "custom-http-errors", effect: "clients get the backend's own error pages" },
    Row { support: Missing, names: "proxy-ssl-secret", effect: "the backend gets no client certificate" },
    Row {
        support: Missing,
        names: "server-alias from-to-www-redirect",
        effect: "the other host names are not served: add rules for them",
    },
    Row {
        support: Missing,
        names: "proxy-cookie-domain proxy-cookie-path proxy-redirect-from",
        effect: "the backend's cookies and redirects are not rewritten",
    },
    Row {
        support: Missing,
        names: "default-backend",
        effect: "the gateway itself answers while the Service has no pods",
    },
    Row { support: Missing, names: "mirror-target", effect: "requests are not mirrored: use an HTTPRoute" },
    Row {
        support: ClosesPaths,
        names: "auth-type auth-secret enable-global-auth",
        effect: "basic, digest and global authentication. Use `auth-url` with a service such as oauth2-proxy",
    },
    Row {
        support: ClosesPaths,
        names: "proxy-ssl-verify",
        effect: "verifies the backend's certificate. A `BackendTLSPolicy` does that",
    },
    Row {
        support: ClosesPaths,
        names: "limit-connections limit-rate global-rate-limit",
        effect: "limit connections, bandwidth, or the requests to all gateways. `limit-rps` limits requests",
    },
    Row {
        support: ClosesPaths,
        names: "configuration-snippet stream-snippet enable-modsecurity enable-owasp-core-rules modsecurity-snippet \
                lua-resty-waf",
        effect: "nginx configuration and web application firewalls",
    },
    Row { support: ClosesPaths, names: "canary", effect: "keeps requests from the backend. An HTTPRoute has weights" },
    Row { support: ClosesPaths, names: "custom-headers", effect: "may add security headers" },
    Row { support: ClosesHost, names: "auth-tls-match-cn", effect: "admits only some client certificates" },
    Row {
        support: ClosesHost,
        names: "server-snippet ssl-passthrough",
        effect: "the host's nginx configuration and TLS",
    },
];
