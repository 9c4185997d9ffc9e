# Each resource that has a namespace: without one, in `default` as files for Consul Enterprise write it, and in another one.
provider "consul" {
  alias     = "red"
  address   = "127.0.0.1:8500"
  namespace = "red"
}
locals {
  places = {
    plain   = { namespace = null, partition = null }
    default = { namespace = "default", partition = "default" }
    red     = { namespace = "red", partition = null }
  }
  # A reference inherits its namespace, or names `default`, its entry's, or another one.
  references = [
    { name = "inherited", namespace = null, partition = null },
    { name = "in-default", namespace = "default", partition = "default" },
    { name = "in-red", namespace = "red", partition = null },
    { name = "in-blue", namespace = "blue", partition = null },
  ]
  tenancy = [for one in local.references : { for key, value in { Namespace = one.namespace, Partition = one.partition } : key => value if value != null }]
  named   = [for at, one in local.references : merge(local.tenancy[at], { Name = one.name })]
  entries = {
    service-intentions  = { Sources = [for one in local.named : merge(one, { Action = "allow", Precedence = 9, Type = "consul" })] }
    service-defaults    = { TransparentProxy = {}, UpstreamConfig = { Overrides = [for one in local.named : merge(one, { ConnectTimeoutMs = 100 })] } }
    service-resolver    = { Redirect = { Namespace = "green" } }
    ingress-gateway     = { Listeners = [for at, one in local.named : { Port = 8000 + at, Protocol = "http", Services = [one] }] }
    terminating-gateway = { Services = local.named }
    api-gateway         = { Listeners = [{ Name = "s", Port = 443, Protocol = "http", TLS = { Certificates = [for one in local.named : merge(one, { Kind = "inline-certificate" })] } }] }
    http-route          = { Parents = [for one in local.named : merge(one, { Kind = "api-gateway" })], Rules = [{ Services = [for one in local.named : merge(one, { Weight = 1 })] }] }
    tcp-route           = { Parents = [merge(local.named[1], { Kind = "api-gateway" })], Services = [local.named[0]] }
  }
}
resource "consul_node" "spaces" {
  name      = "spaces"
  address   = "127.0.0.11"
  partition = "default"
}
resource "consul_service" "spaces" {
  for_each  = local.places
  name      = "ext-${each.key}"
  node      = consul_node.spaces.name
  namespace = each.value.namespace
  partition = each.value.partition
  port      = 80 + var.v
  check {
    check_id = "of-${each.key}"
    name     = "c"
    status   = "passing"
    tcp      = "127.0.0.11:80"
    interval = "5s"
    timeout  = "1s"
  }
}
resource "consul_service" "of_provider" {
  provider = consul.red
  name     = "of-provider"
  node     = consul_node.spaces.name
}
resource "consul_config_entry" "spaces" {
  for_each    = { for pair in setproduct(keys(local.places), keys(local.entries)) : join("/", pair) => pair }
  kind        = each.value[1]
  name        = "${each.value[1]}-${each.value[0]}"
  namespace   = local.places[each.value[0]].namespace
  partition   = local.places[each.value[0]].partition
  config_json = jsonencode(local.entries[each.value[1]])
  depends_on  = [consul_config_entry_service_defaults.targets]
}
resource "consul_config_entry_service_defaults" "targets" {
  for_each  = toset(["default/inherited", "red/inherited", "default/in-default", "red/in-red", "blue/in-blue", "/plain", "default/default", "red/red", "blue/plain", "blue/default", "blue/red"])
  name      = split("/", each.key)[1]
  namespace = split("/", each.key)[0]
  protocol  = "http"
  expose {}
  transparent_proxy {
    outbound_listener_port = 0
    dialed_directly        = false
  }
  mesh_gateway { mode = "" }
}
resource "consul_config_entry_service_resolver" "spaces" {
  for_each        = local.places
  name            = each.key
  namespace       = each.value.namespace
  partition       = each.value.partition
  connect_timeout = "5s"
  request_timeout = "5s"
  failover {
    subset_name = "*"
    dynamic "targets" {
      for_each = concat(local.references, [{ name = null, namespace = "blue", partition = null }])
      content {
        service   = targets.value.name
        namespace = targets.value.namespace
        partition = targets.value.partition
      }
    }
  }
  depends_on = [consul_config_entry_service_defaults.targets]
}
resource "consul_config_entry_service_splitter" "spaces" {
  for_each  = local.places
  name      = consul_config_entry_service_resolver.spaces[each.key].name
  namespace = each.value.namespace
  partition = each.value.partition
  dynamic "splits" {
    for_each = local.references
    content {
      weight    = 25
      service   = splits.value.name
      namespace = splits.value.namespace
      partition = splits.value.partition
      request_headers { set = { version = var.v } }
      response_headers { remove = ["server"] }
    }
  }
}
resource "consul_config_entry_service_router" "spaces" {
  for_each  = local.places
  name      = consul_config_entry_service_splitter.spaces[each.key].name
  namespace = each.value.namespace
  partition = each.value.partition
  dynamic "routes" {
    for_each = local.references
    content {
      match {
        http { path_prefix = "/${routes.value.name}" }
      }
      destination {
        service   = routes.value.name
        namespace = routes.value.namespace
        partition = routes.value.partition
      }
    }
  }
}
resource "consul_config_entry_service_intentions" "spaces" {
  for_each  = local.places
  name      = each.key
  namespace = each.value.namespace
  partition = each.value.partition
  dynamic "sources" {
    for_each = concat(local.references, [{ name = "*", namespace = "*", partition = null }])
    content {
      name       = sources.value.name
      namespace  = sources.value.namespace
      partition  = sources.value.partition
      action     = "allow"
      precedence = sources.value.name == "*" ? 7 : 9
      type       = "consul"
    }
  }
}
resource "consul_config_entry_service_intentions" "all" {
  name      = "*"
  namespace = "*"
  dynamic "sources" {
    for_each = [["monitor", null, 3], ["*", "default", 2], ["*", "*", 1]]
    content {
      name       = sources.value[0]
      namespace  = sources.value[1]
      precedence = sources.value[2]
      action     = sources.value[0] == "*" ? "deny" : "allow"
      type       = "consul"
    }
  }
}
resource "consul_intention" "spaces" {
  for_each              = { default = "red", red = "*", blue = "default" }
  source_name           = "*"
  source_namespace      = each.value
  destination_name      = "by-id"
  destination_namespace = each.key
  action                = var.v == "1" ? "allow" : "deny"
}

# Keys and ACL objects have only the namespace `default`.
resource "consul_keys" "spaces" {
  namespace = "default"
  key {
    path   = "spaces/one"
    value  = var.v
    delete = true
  }
}
resource "consul_key_prefix" "spaces" {
  namespace   = "default"
  path_prefix = "prefixed/"
  subkeys     = { a = var.v }
}
resource "consul_acl_policy" "spaces" {
  name      = "spaces"
  namespace = "default"
  partition = "default"
  rules     = "namespace \"red\" { service \"v${var.v}\" { policy = \"read\" } }"
}
resource "consul_acl_role" "spaces" {
  name      = "spaces"
  namespace = "default"
  partition = "default"
  policies  = [consul_acl_policy.spaces.id]
}
resource "consul_acl_token" "spaces" {
  description = "v${var.v}"
  namespace   = "default"
  partition   = "default"
  roles       = [consul_acl_role.spaces.name]
}
resource "consul_acl_auth_method" "spaces" {
  name        = "spaces"
  type        = "jwt"
  namespace   = "default"
  partition   = "default"
  config_json = consul_acl_auth_method.m.config_json
}
resource "consul_acl_binding_rule" "spaces" {
  auth_method = consul_acl_auth_method.spaces.name
  namespace   = "default"
  partition   = "default"
  bind_type   = "role"
  bind_name   = "v${var.v}"
}
