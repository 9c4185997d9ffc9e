# Each resource of the provider that Consul's free edition supports, and each kind of config entry.
terraform {
  required_providers {
    consul = { source = "hashicorp/consul" }
  }
}
provider "consul" { address = "127.0.0.1:8500" }
provider "consul" {
  alias   = "west"
  address = "127.0.0.2:8500"
}
variable "v" { default = "1" }
resource "consul_keys" "k" {
  key {
    path   = "app/one"
    value  = "Müller ${var.v}"
    flags  = 7
    delete = true
  }
}
resource "consul_key_prefix" "p" {
  path_prefix = "cfg/"
  subkeys     = { "a" = var.v, "b/c" = "", "d e" = "x" }
}
resource "consul_acl_policy" "p" {
  name        = "readers"
  description = "v${var.v}"
  datacenters = ["dc1"]
  rules       = "key_prefix \"\" {\n  policy = \"read\"\n}\n"
}
resource "consul_acl_policy" "p2" {
  name  = "nodes"
  rules = jsonencode({ node_prefix = { "" = { policy = "read" } } })
}
resource "consul_acl_role" "r" {
  name        = "role"
  description = "v${var.v}"
  policies    = [consul_acl_policy.p.id]
  service_identities { service_name = "web" }
  node_identities {
    node_name  = "n"
    datacenter = "dc1"
  }
  templated_policies {
    template_name = "builtin/service"
    template_variables { name = "api" }
  }
}
resource "consul_acl_token" "t" {
  description = "v${var.v}"
  policies    = [consul_acl_policy.p.name]
  roles       = [consul_acl_role.r.name]
  local       = true
  service_identities { service_name = "web" }
}
resource "consul_acl_token_policy_attachment" "anon" {
  token_id = "00000000-0000-0000-0000-000000000002"
  policy   = consul_acl_policy.p2.name
}
data "consul_acl_token_secret_id" "t" { accessor_id = consul_acl_token.t.id }
output "secret" { value = nonsensitive(data.consul_acl_token_secret_id.t.secret_id) }
resource "consul_acl_auth_method" "m" {
  name          = "jwt"
  type          = "jwt"
  max_token_ttl = "5m"
  config_json   = jsonencode({ JWTValidationPubKeys = [file("pub.pem")], JWTSupportedAlgs = ["RS256"], ClaimMappings = { sub = "sub" } })
}
resource "consul_acl_binding_rule" "b" {
  auth_method = consul_acl_auth_method.m.name
  bind_type   = "service"
  bind_name   = "$${value.sub}"
  selector    = "value.sub != x${var.v}"
}
resource "consul_acl_auth_method" "kubernetes" {
  name        = "kubernetes"
  type        = "kubernetes"
  config_json = jsonencode({ Host = "https://127.0.0.1:6443", CACert = file("rsa.crt"), ServiceAccountJWT = "eyJhbGciOiJSUzI1NiJ9.e30.c2lnbmF0dXJl" })
}
resource "consul_acl_auth_method" "sso" {
  name          = "sso"
  type          = "oidc"
  display_name  = "Example ID ${var.v}"
  max_token_ttl = "8h"
  config_json = jsonencode({
    OIDCDiscoveryURL    = "https://127.0.0.1:9443"
    OIDCClientID        = "weft"
    OIDCClientSecret    = "secret-${var.v}"
    OIDCScopes          = ["email", "groups"]
    AllowedRedirectURIs = ["http://localhost:8550/oidc/callback"]
    ListClaimMappings   = { groups = "groups" }
  })
}
resource "consul_acl_binding_rule" "group" {
  auth_method = consul_acl_auth_method.sso.name
  bind_type   = "role"
  bind_name   = consul_acl_role.attached.name
  selector    = "platform in list.groups"
}
resource "consul_acl_role" "attached" {
  name = "attached"
  lifecycle { ignore_changes = [policies] }
}
resource "consul_acl_role_policy_attachment" "a" {
  role_id = consul_acl_role.attached.id
  policy  = consul_acl_policy.p2.name
}
resource "consul_acl_token_role_attachment" "a" {
  token_id = consul_acl_token_policy_attachment.anon.token_id
  role     = consul_acl_role.attached.name
}
resource "consul_agent_service" "a" {
  name = "local"
  port = 80
  tags = ["v${var.v}"]
}
resource "consul_catalog_entry" "e" {
  node    = "entry"
  address = "127.0.0.10"
  service {
    id   = "entry"
    name = "entry"
    port = 80 + var.v
  }
}
resource "consul_certificate_authority" "ca" {
  connect_provider = "consul"
  config_json      = jsonencode({ LeafCertTTL = "2${var.v}h" })
}
resource "consul_intention" "i" {
  source_name      = "web"
  destination_name = "db"
  action           = var.v == "1" ? "allow" : "deny"
  meta             = { o = "p" }
}
resource "consul_node" "n" {
  name    = "ext"
  address = "127.0.0.9"
  meta    = { a = var.v }
}
resource "consul_service" "s" {
  name = "ext"
  node = consul_node.n.name
  port = 80
  tags = ["t${var.v}"]
  check {
    check_id = "c"
    name     = "c"
    status   = "passing"
    http     = "http://127.0.0.9/"
    interval = "5s"
    timeout  = "1s"
    header {
      name  = "a"
      value = ["b"]
    }
  }
}
resource "consul_prepared_query" "q" {
  name         = "q"
  service      = "api"
  only_passing = true
  near         = "_agent"
  tags         = ["v${var.v}", "!x"]
  failover {
    nearest_n   = 2
    datacenters = ["dc2"]
  }
  dns { ttl = "30s" }
}
resource "consul_prepared_query" "t" {
  name         = "geo-"
  service      = "$${match(1)}"
  stored_token = "11111111-1111-1111-1111-111111111111"
  template {
    type   = "name_prefix_match"
    regexp = "^geo-(.*)$"
  }
}
resource "consul_autopilot_config" "a" { max_trailing_logs = 500 }
resource "consul_peering_token" "t" { peer_name = "west" }
resource "consul_peering" "p" {
  provider      = consul.west
  peer_name     = "east"
  peering_token = consul_peering_token.t.peering_token
  meta          = { a = "b" }
}
locals {
  first = {
    "proxy-defaults/global"      = { Config = { local_connect_timeout_ms = 1000 }, MeshGateway = { Mode = "local" }, TransparentProxy = {} }
    "mesh/mesh"                  = { TransparentProxy = { MeshDestinationsOnly = true }, TLS = { Incoming = { TLSMinVersion = "TLSv1_2" } } }
    "service-defaults/api"       = { Protocol = "http", Meta = { v = var.v }, TransparentProxy = {} }
    "service-defaults/admin"     = { Protocol = "http", TransparentProxy = {} }
    "service-defaults/web"       = { Protocol = "http", TransparentProxy = {}, UpstreamConfig = { Defaults = { PassiveHealthCheck = { MaxFailures = 3, Interval = "5s" }, ConnectTimeoutMs = 100, Limits = { MaxConnections = 5 } } } }
    "service-resolver/api"       = { ConnectTimeout = "15s", DefaultSubset = "v1", Subsets = { v1 = { Filter = "Service.Meta.v == 1" }, v2 = { Filter = "Service.Meta.v == 2" } } }
    "terminating-gateway/term"   = { Services = [{ Name = "ext", SNI = "ext.test" }] }
    "exported-services/default"  = { Services = [{ Name = "api", Consumers = [{ Peer = "west" }] }] }
    "jwt-provider/idp"           = { Issuer = "idp", ClockSkewSeconds = 30, JSONWebKeySet = { Remote = { URI = "https://127.0.0.1:9091/keys", FetchAsynchronously = true } }, Forwarding = { HeaderName = "x" } }
    "inline-certificate/cert"    = { Certificate = file("rsa.crt"), PrivateKey = file("rsa.key") }
    "file-system-certificate/fs" = { Certificate = "/c.pem", PrivateKey = "/k.pem" }
    "api-gateway/gw"             = { Listeners = [{ Name = "h", Port = 8080, Protocol = "http" }, { Name = "t", Port = 8081, Protocol = "tcp" }] }
  }
  second = {
    "service-splitter/api"   = { Splits = [{ Weight = 66.67, ServiceSubset = "v1" }, { Weight = 33.33, ServiceSubset = "v2" }] }
    "service-router/api"     = { Routes = [{ Match = { HTTP = { PathPrefix = "/a${var.v}" } }, Destination = { Service = "admin", RequestTimeout = "3s", NumRetries = 2 } }] }
    "service-intentions/api" = { Sources = [{ Name = "web", Action = "allow", Precedence = 9, Type = "consul" }, { Name = "x", Precedence = 9, Type = "consul", Permissions = [{ Action = "allow", HTTP = { PathPrefix = "/", Methods = ["GET"] } }] }] }
    "ingress-gateway/in"     = { TLS = { Enabled = true }, Listeners = [{ Port = 8000, Protocol = "http", Services = [{ Name = "api", Hosts = ["api.test"] }] }] }
    "http-route/h"           = { Parents = [{ Kind = "api-gateway", Name = "gw", SectionName = "h" }], Rules = [{ Matches = [{ Path = { Match = "prefix", Value = "/" } }], Services = [{ Name = "api", Weight = 1 }] }] }
    "http-route/plain"       = { Parents = [{ Kind = "api-gateway", Name = "gw" }], Rules = [{ Filters = { TimeoutFilter = { RequestTimeout = "-1s" } }, Services = [{ Name = "api", Weight = 1 }] }] }
    "tcp-route/t"            = { Parents = [{ Kind = "api-gateway", Name = "gw", SectionName = "t" }], Services = [{ Name = "db" }] }
  }
}
resource "consul_config_entry" "first" {
  for_each    = local.first
  kind        = split("/", each.key)[0]
  name        = split("/", each.key)[1]
  config_json = jsonencode(each.value)
}
resource "consul_config_entry" "second" {
  for_each    = local.second
  kind        = split("/", each.key)[0]
  name        = split("/", each.key)[1]
  config_json = jsonencode(each.value)
  depends_on  = [consul_config_entry.first]
}
resource "consul_config_entry_service_defaults" "t" {
  name     = "typed"
  protocol = "http"
  expose {}
  transparent_proxy {
    outbound_listener_port = 0
    dialed_directly        = false
  }
  mesh_gateway { mode = "" }
}
resource "consul_config_entry_service_resolver" "t" {
  name            = consul_config_entry_service_defaults.t.name
  connect_timeout = "5s"
  request_timeout = "5s"
  subsets {
    name         = "v1"
    filter       = "Service.Meta.v == 1"
    only_passing = true
  }
}
resource "consul_config_entry_service_splitter" "t" {
  name = consul_config_entry_service_resolver.t.name
  splits {
    weight         = 100
    service        = "typed"
    service_subset = "v1"
    request_headers { set = { version = var.v } }
    response_headers { remove = ["server"] }
  }
}
resource "consul_config_entry_service_router" "t" {
  name = consul_config_entry_service_splitter.t.name
  routes {
    match {
      http { path_prefix = "/x" }
    }
    destination { service = "typed" }
  }
}
resource "consul_config_entry_service_intentions" "t" {
  name = consul_config_entry_service_defaults.t.name
  sources {
    name       = "web"
    action     = "allow"
    precedence = 9
    type       = "consul"
  }
}
