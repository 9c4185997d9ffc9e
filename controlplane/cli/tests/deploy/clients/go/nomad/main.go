// Sends the requests of a Nomad agent, as its public sources have them (client/fingerprint/consul.go,
// command/agent/consul), and checks the response fields that it reads: nomad HOST:PORT.
// Nomad places a job with a service only on nodes whose fingerprint has Consul 1.8 or later. Every 30 s it registers
// again the services that differ from its own definition.
package main

import (
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/consul/api"

	"weft.example/clients/expect"
)

const (
	alloc     = "5229c7f8-376b-3ccc-edd9-981e238f7033"
	service   = "_nomad-task-" + alloc + "-group-cache-redis-cache-db"
	httpCheck = "_nomad-check-434ae42f9a57c5705344974ac38de2aee0ee089d434ae42f9a57c570"
	script    = "_nomad-check-534ae42f9a57c5705344974ac38de2aee0ee089d434ae42f9a57c570"
)

// Reads each attribute of the node as Nomad does.
func fingerprint(agent *api.Agent) {
	self, err := agent.Self()
	expect.Done("self", err)
	config, debug := self["Config"], self["DebugConfig"]
	version, _ := config["Version"].(string)
	var major, minor, patch int
	if read, _ := fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch); read != 3 || major == 1 && minor < 8 || major < 1 {
		expect.Fail("consul.version has to be 1.8.0 or later", version)
	}
	for _, name := range []string{"Revision", "NodeName", "Datacenter"} {
		if _, ok := config[name].(string); !ok {
			expect.Fail("Config."+name, config[name])
		}
	}
	_, ok := config["Server"].(bool)
	expect.Same("Config.Server", ok, true)
	tags, _ := self["Member"]["Tags"].(map[string]any)
	_, ok = tags["segment"].(string)
	expect.Same("segment", ok, true)
	build, _ := tags["build"].(string)
	expect.Same("build", strings.HasPrefix(build, version+":"), true)
	expect.Same("consul.connect", debug["ConnectEnabled"], true)
	for _, name := range []string{"GRPCPort", "GRPCTLSPort", "DNSPort"} {
		if port, ok := debug[name].(float64); !ok || port == 0 {
			expect.Fail("DebugConfig."+name, debug[name])
		}
	}
	addresses, _ := debug["DNSAddrs"].([]any)
	expect.Same("DebugConfig.DNSAddrs", len(addresses), 2)
	for _, address := range addresses {
		bare := strings.TrimPrefix(strings.TrimPrefix(address.(string), "tcp://"), "udp://")
		_, err := netip.ParseAddrPort(bare)
		expect.Done("DebugConfig.DNSAddrs", err)
	}
}

// A task group's service with an HTTP check, a script check, and a sidecar with an upstream.
func workload() *api.AgentServiceRegistration {
	sidecar := &api.AgentServiceRegistration{
		Port: 24001, Address: "127.0.0.1", Tags: []string{},
		Proxy: &api.AgentServiceConnectProxyConfig{
			Config: map[string]any{
				"bind_address": "0.0.0.0", "bind_port": 24001, "envoy_stats_tags": []string{"nomad.alloc_id=" + alloc, "nomad.group=cache"},
			},
			// Consul and weft return the default type "service": without it here, Nomad would see a difference.
			Upstreams: []api.Upstream{{DestinationName: "count-api", DestinationType: api.UpstreamDestTypeService, LocalBindPort: 24080}},
		},
		Checks: api.AgentServiceChecks{
			{Name: "Connect Sidecar Aliasing " + service, AliasService: service},
			{Name: "Connect Sidecar Listening", TCP: "127.0.0.1:24001", Interval: "10s"},
		},
	}
	return &api.AgentServiceRegistration{
		ID: service, Name: "redis-cache", Tags: []string{"global", "cache"}, Address: "127.0.0.1", Port: 24000,
		Meta:    map[string]string{"external-source": "nomad"},
		Connect: &api.AgentServiceConnect{SidecarService: sidecar},
		Checks: api.AgentServiceChecks{
			{CheckID: httpCheck, Name: "alive", Interval: "10s", Timeout: "2s", HTTP: "http://127.0.0.1:24000/health", Method: "GET"},
			{CheckID: script, Name: "script", Timeout: "5s", TTL: "41s"},
		},
	}
}

// Returns the difference for which Nomad would register the service again, or "".
func different(wanted *api.AgentServiceRegistration, existing, sidecar *api.AgentService) string {
	for _, tag := range []string{"lan_ipv4", "wan_ipv4", "lan_ipv6", "wan_ipv6"} {
		delete(existing.TaggedAddresses, tag)
	}
	same := func(one, other []string) bool {
		one, other = slices.Clone(one), slices.Clone(other)
		slices.Sort(one)
		slices.Sort(other)
		return slices.Equal(slices.Compact(one), slices.Compact(other))
	}
	upstreams := func(all []api.Upstream) string {
		text := ""
		for _, one := range all {
			text += fmt.Sprintf("%s %s %s %d %q %q %q %q %q %q %#v\n", one.Datacenter, one.DestinationName, one.LocalBindAddress, one.LocalBindPort,
				one.MeshGateway.Mode, one.DestinationPeer, one.DestinationPartition, one.DestinationType, one.LocalBindSocketPath,
				one.LocalBindSocketMode, one.Config)
		}
		return text
	}
	switch {
	case wanted.Kind != existing.Kind, wanted.ID != existing.ID, wanted.Port != existing.Port, wanted.Address != existing.Address,
		wanted.Name != existing.Service, wanted.EnableTagOverride != existing.EnableTagOverride:
		return fmt.Sprintf("%+v", existing)
	case !maps.Equal(wanted.Meta, existing.Meta):
		return fmt.Sprintf("meta %v", existing.Meta)
	case !maps.Equal(wanted.TaggedAddresses, existing.TaggedAddresses):
		return fmt.Sprintf("tagged addresses %v", existing.TaggedAddresses)
	case !same(wanted.Tags, existing.Tags):
		return fmt.Sprintf("tags %v", existing.Tags)
	case existing.Weights.Passing != 1 || existing.Weights.Warning != 1:
		return fmt.Sprintf("weights %v", existing.Weights)
	case wanted.Connect == nil:
		return ""
	case sidecar == nil:
		return "no sidecar"
	// A sidecar without tags gets the tags of its service.
	case !same(wanted.Tags, sidecar.Tags):
		return fmt.Sprintf("tags of the sidecar %v", sidecar.Tags)
	case upstreams(wanted.Connect.SidecarService.Proxy.Upstreams) != upstreams(sidecar.Proxy.Upstreams):
		return upstreams(sidecar.Proxy.Upstreams)
	}
	return ""
}

func synchronize(agent *api.Agent) {
	inDefault := &api.QueryOptions{}
	wanted := workload()
	expect.Done("register", agent.ServiceRegisterOpts(wanted, api.ServiceRegisterOpts{}))
	checks, err := agent.ChecksWithFilterOpts("", inDefault)
	expect.Done("checks", err)
	for _, id := range []string{httpCheck, script} {
		if checks[id] == nil || checks[id].ServiceID != service {
			expect.Fail("a check is missing and would be registered again", id)
		}
	}
	services, err := agent.ServicesWithFilterOpts("", inDefault)
	expect.Done("services", err)
	sidecar := services[service+"-sidecar-proxy"]
	expect.Same("difference that makes Nomad register again", different(wanted, services[service], sidecar), "")
	expect.Done("register again", agent.ServiceRegisterOpts(wanted, api.ServiceRegisterOpts{ReplaceExistingChecks: true}))

	expect.Done("script check", agent.UpdateTTLOpts(script, "fine", api.HealthPassing, inDefault))
	expect.Until("the script check passes", func() bool {
		checks, err := agent.ChecksWithFilterOpts("", inDefault)
		return err == nil && checks[script].Status == api.HealthPassing && checks[script].Output == "fine"
	})

	// Nomad registers checks that are added later on their own.
	late := &api.AgentCheckRegistration{ID: httpCheck + "2", Name: "late", ServiceID: service}
	late.TCP, late.Interval, late.Timeout = "127.0.0.1:24000", "10s", "2s"
	expect.Done("register a late check", agent.CheckRegisterOpts(late, &api.QueryOptions{}))
	expect.Done("deregister the late check", agent.CheckDeregisterOpts(late.ID, inDefault))

	expect.Done("deregister the sidecar", agent.ServiceDeregisterOpts(sidecar.ID, inDefault))
	expect.Done("deregister the service", agent.ServiceDeregisterOpts(service, inDefault))
	services, err = agent.ServicesWithFilterOpts("", inDefault)
	expect.Done("services", err)
	expect.Same("deregistered services", services[service] == nil && services[service+"-sidecar-proxy"] == nil, true)
}

// Nomad's servers register themselves in the catalog and find each other there.
func discover(client *api.Client) {
	agent, id := client.Agent(), "_nomad-server-fbbk265qn4tmt25nd4ep42tjvmyj3hr4"
	// Nomad ignores this result: the service does not exist.
	_ = agent.ServiceDeregisterOpts("_nomad-server-legacy", nil)
	server := &api.AgentServiceRegistration{
		ID: id, Name: "nomad", Tags: []string{"serf"}, Address: "127.0.0.1", Port: 4648, Meta: map[string]string{"external-source": "nomad"},
	}
	expect.Done("register a server", agent.ServiceRegisterOpts(server, api.ServiceRegisterOpts{}))
	datacenters, err := client.Catalog().Datacenters()
	expect.Done("datacenters", err)
	found := ""
	for _, datacenter := range datacenters {
		servers, _, err := client.Catalog().Service("nomad", "serf", &api.QueryOptions{
			AllowStale: true, Datacenter: datacenter, Near: "_agent", WaitTime: 2e9,
		})
		expect.Done("servers", err)
		for _, one := range servers {
			found += one.ServiceAddress + ":" + strconv.Itoa(one.ServicePort)
		}
	}
	expect.Same("servers", found, "127.0.0.1:4648")
	expect.Done("deregister the server", agent.ServiceDeregisterOpts(id, nil))
}

// Nomad writes the config entry of a gateway before it starts the gateway's job.
func gateways(client *api.Client) {
	for _, entry := range []api.ConfigEntry{
		&api.IngressGatewayConfigEntry{Kind: api.IngressGateway, Name: "nomad-in", Listeners: []api.IngressListener{
			{Port: 8080, Protocol: "tcp", Services: []api.IngressService{{Name: "redis-cache"}}},
		}},
		&api.TerminatingGatewayConfigEntry{Kind: api.TerminatingGateway, Name: "nomad-out", Services: []api.LinkedService{{Name: "legacy"}}},
	} {
		written, _, err := client.ConfigEntries().Set(entry, nil)
		expect.Done(entry.GetKind(), err)
		expect.Same(entry.GetKind(), written, true)
		_, err = client.ConfigEntries().Delete(entry.GetKind(), entry.GetName(), nil)
		expect.Done(entry.GetKind(), err)
	}
}

func main() {
	client, err := api.NewClient(&api.Config{Address: os.Args[1]})
	expect.Done("client", err)
	fingerprint(client.Agent())
	synchronize(client.Agent())
	discover(client)
	gateways(client)
	fmt.Println("Nomad's requests: all checks passed")
}
