package main

import "regexp"

var kinds = []string{
	"service-defaults", "proxy-defaults", "mesh", "service-router", "service-splitter", "service-resolver", "service-intentions",
	"exported-services", "ingress-gateway", "terminating-gateway", "api-gateway", "http-route", "tcp-route", "jwt-provider",
	"inline-certificate", "file-system-certificate",
}

// The entries that samples refer to.
var preconditions = []string{
	`{"Kind": "service-defaults", "Name": "subject", "Protocol": "http"}`,
	`{"Kind": "service-defaults", "Name": "other", "Protocol": "http"}`,
	`{"Kind": "service-resolver", "Name": "other", "Subsets": {"v1": {}}}`,
	`{"Kind": "jwt-provider", "Name": "other", "JSONWebKeySet": {"Remote": {"URI": "https://127.0.0.1:1"}}}`,
}

// The fields that only responses have, and those of Consul Enterprise.
var notWritten = regexp.MustCompile(`^(CreateIndex|ModifyIndex|Status|Legacy.*|Namespace|Partition|SamenessGroup)$`)

// The fields that weft refuses. Consul refuses those of Defaults, too.
var unsupported = regexp.MustCompile(`Defaults\.(Name|Peer)|Failover\.Policy|CaCertificateProviderInstance`)

// Valid values of the client's types that cannot be empty.
var blocks = map[string][]string{
	"APIGatewayConfigEntry":               {`{"Listeners": [{"Name": "a", "Port": 1, "Protocol": "http"}]}`},
	"APIGatewayJWTClaimVerification":      {`{"Path": ["a"], "Value": "b"}`},
	"APIGatewayJWTProvider":               {`{"Name": "other"}`},
	"APIGatewayListener":                  {`{"Name": "a", "Port": 1, "Protocol": "http"}`},
	"APIGatewayTLSConfiguration":          {`{"MinVersion": "TLSv1_2", "Certificates": [{"Kind": "inline-certificate", "Name": "a"}]}`},
	"AccessLogsConfig":                    {`{"Type": "file", "Path": "/log"}`},
	"DestinationConfig":                   {`{"Addresses": ["a.test"], "Port": 443}`},
	"EnvoyExtension":                      {`{"Name": "builtin/lua", "Arguments": {"Listener": "inbound", "Script": "-- nothing"}}`},
	"ExportedService":                     {`{"Name": "other", "Consumers": [{"Peer": "west"}]}`},
	"ExportedServicesConfigEntry":         {`{"Name": "default"}`},
	"ExposePath":                          {`{"Path": "/a", "ListenerPort": 1, "LocalPathPort": 2, "Protocol": "http"}`},
	"FileSystemCertificateConfigEntry":    {`{"Certificate": "/a", "PrivateKey": "/b"}`},
	"GatewayTLSConfig":                    {`{"Enabled": true, "TLSMinVersion": "TLSv1_2"}`, `{}`},
	"GatewayTLSSDSConfig":                 {`{"ClusterName": "a", "CertResource": "b"}`},
	"HTTPHeaderMatch":                     {`{"Match": "exact", "Name": "a", "Value": "b"}`},
	"HTTPMatch":                           {`{"Path": {"Match": "prefix", "Value": "/a"}, "Method": "GET"}`},
	"HTTPQueryMatch":                      {`{"Match": "exact", "Name": "a", "Value": "b"}`},
	"HTTPService":                         {`{"Name": "other", "Weight": 1}`},
	"HashPolicy":                          {`{"Field": "cookie", "FieldValue": "a"}`, `{}`},
	"IngressListener":                     {`{"Port": 1, "Protocol": "http", "Services": [{"Name": "other"}]}`},
	"IngressService":                      {`{"Name": "other", "Hosts": ["a.test"]}`},
	"IngressServiceConfig":                {`{"MaxConnections": 1, "MaxPendingRequests": 2, "MaxConcurrentRequests": 3}`},
	"InstanceLevelRateLimits":             {`{"RequestsPerSecond": 1}`},
	"InstanceLevelRouteRateLimits":        {`{"RequestsPerSecond": 1}`, `{"RequestsPerSecond": 1, "PathExact": "/a"}`},
	"IntentionHTTPHeaderPermission":       {`{"Name": "a"}`, `{"Name": "a", "Exact": "b"}`},
	"IntentionJWTClaimVerification":       {`{"Path": ["a"], "Value": "b"}`},
	"IntentionJWTProvider":                {`{"Name": "other"}`},
	"IntentionPermission":                 {`{"Action": "allow", "HTTP": {"Methods": ["GET"]}}`},
	"JWTForwardingConfig":                 {`{"HeaderName": "a"}`},
	"JWTLocationHeader":                   {`{"Name": "a"}`},
	"JWTProviderConfigEntry":              {`{"ClockSkewSeconds": 1, "JSONWebKeySet": {"Remote": {"URI": "https://127.0.0.1:1"}}}`, `{"ClockSkewSeconds": 1}`},
	"LinkedService":                       {`{"Name": "other", "CAFile": "/a", "CertFile": "/b", "KeyFile": "/c"}`},
	"LoadBalancer":                        {`{"Policy": "ring_hash"}`, `{"Policy": "least_request"}`},
	"MeshDirectionalTLSConfig":            {`{"TLSMinVersion": "TLSv1_2"}`},
	"MeshGatewayConfig":                   {`{"Mode": "local"}`},
	"ProxyConfigEntry":                    {`{"Name": "global", "Mode": "direct", "TransparentProxy": {}}`},
	"ResourceReference":                   {`{"Kind": "api-gateway", "Name": "a"}`, `{"Kind": "inline-certificate", "Name": "a"}`},
	"RetryPolicyBackOff":                  {`{"BaseInterval": 1000000000, "MaxInterval": 2000000000}`},
	"RingHashConfig":                      {`{"MinimumRingSize": 10}`},
	"ServiceConfigEntry":                  {`{"Protocol": "http", "Mode": "direct", "TransparentProxy": {}}`},
	"ServiceIntentionsConfigEntry":        {`{"Sources": [{"Name": "a", "Precedence": 9, "Type": "consul", "Action": "allow"}]}`},
	"ServiceResolverConfigEntry":          {`{"Subsets": {"v1": {}}}`, `{}`},
	"ServiceResolverFailover":             {`{}`, `{"Service": "other"}`},
	"ServiceResolverFailoverPolicy":       {`{"Mode": "sequential"}`},
	"ServiceResolverFailoverTarget":       {`{"Service": "other"}`},
	"ServiceResolverPrioritizeByLocality": {`{"Mode": "failover"}`},
	"ServiceResolverRedirect":             {`{"Service": "other"}`},
	"ServiceRoute":                        {`{"Match": {"HTTP": {"PathPrefix": "/a"}}}`, `{}`},
	"ServiceRouteDestination":             {`{"Service": "other"}`},
	"ServiceRouteHTTPMatchHeader":         {`{"Name": "a"}`, `{"Name": "a", "Present": true}`},
	"ServiceRouteHTTPMatchQueryParam":     {`{"Name": "a"}`, `{"Name": "a", "Present": true}`},
	"ServiceSplit":                        {`{"Weight": 100, "Service": "other"}`},
	"ServiceSplitterConfigEntry":          {`{"Splits": [{"Weight": 100}]}`},
	"SourceIntention":                     {`{"Name": "a", "Precedence": 9, "Type": "consul", "Action": "allow"}`, `{"Name": "a", "Precedence": 9, "Type": "consul"}`},
	"UpstreamConfig":                      {`{"Name": "other"}`, `{}`},
}

// The values of the fields whose names end like this.
var values = map[string]string{
	"BalanceInboundConnections":  `"exact_balance"`,
	"BalanceOutboundConnections": `"exact_balance"`,
	"CipherSuites":               `["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"]`,
	"ConsulVersion":              `">= 1.0.0"`,
	"DiscoveryType":              `"STRICT_DNS"`,
	"EnvoyVersion":               `">= 1.0.0"`,
	"Filter":                     `"Service.ID == a"`,
	"JSON":                       `"{}"`,
	"JSONFormat":                 `"{\"a\": \"b\"}"`,
	"JWKS":                       `"eyJrZXlzIjpbXX0="`,
	"MaxVersion":                 `"TLSv1_3"`,
	"Methods":                    `["GET"]`,
	"MutualTLSMode":              `"strict"`,
	"PrefixRewrite":              `"/b"`,
	"Protocol":                   `"http"`,
	"RetryOn":                    `["reset"]`,
	"SlashesAction":              `"REJECT_REQUEST"`,
	"StatusCodes":                `[503]`,
	"Subset":                     `"v1"`,
	"UnderscoresAction":          `"ALLOW"`,
}
