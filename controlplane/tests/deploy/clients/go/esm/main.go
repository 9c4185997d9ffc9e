// Sends the requests of consul-esm, as its public sources have them, and checks the response fields that it reads: esm
// HOST:PORT.
// consul-esm elects a leader among its instances, assigns the external nodes to them, and writes the results of their
// health checks to the catalog. Here an HTTP server stands for an external node.
package main

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"

	"weft.example/clients/expect"
)

const (
	path     = "consul-esm/"
	id       = "consul-esm:5a6411b3-1c41-f272-b719-99b4f958fa97"
	external = "esm-external"
	check    = "service:esm-web1"
)

// consul-esm requires Consul 1.4.1 or later on the agent and all servers.
func versions(client *api.Client) {
	self, err := client.Agent().Self()
	expect.Done("self", err)
	versions := []string{fmt.Sprint(self["Config"]["Version"])}
	servers, _, err := client.Catalog().Service("consul", "", &api.QueryOptions{})
	expect.Done("servers", err)
	expect.Same("servers", len(servers) > 0, true)
	for _, server := range servers {
		versions = append(versions, server.ServiceMeta["version"])
	}
	for _, version := range versions {
		var major, minor, patch int
		read, _ := fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch)
		if read != 3 || slices.Compare([]int{major, minor, patch}, []int{1, 4, 1}) < 0 {
			expect.Fail("an agent or server is too old", version)
		}
	}
}

// Registers an external node with a service and its health check, and consul-esm itself.
func register(client *api.Client, address string) {
	_, err := client.Catalog().Register(&api.CatalogRegistration{
		Node: external, Address: "127.0.0.1", NodeMeta: map[string]string{"external-node": "true", "external-probe": "true"},
		Service: &api.AgentService{ID: "esm-web1", Service: "esm-web", Port: 8000},
		Checks: api.HealthChecks{{
			Node: external, CheckID: check, Name: "Web HTTP check", Status: api.HealthCritical, ServiceID: "esm-web1",
			Definition: api.HealthCheckDefinition{
				HTTP: "http://" + address + "/health", IntervalDuration: 10 * time.Second, TimeoutDuration: 5 * time.Second,
				DeregisterCriticalServiceAfterDuration: 30 * time.Minute,
			},
		}},
	}, nil)
	expect.Done("register an external node", err)
	agent := client.Agent()
	existing, _, _ := agent.Service(id, &api.QueryOptions{})
	expect.Same("no monitor has this id", existing == nil, true)
	expect.Done("register the monitor", agent.ServiceRegister(&api.AgentServiceRegistration{
		ID: id, Name: "consul-esm", Meta: map[string]string{"external-source": "consul-esm"},
	}))
	alive := &api.AgentCheckRegistration{ID: id + ":agent-ttl", Name: "Consul External Service Monitor Alive", ServiceID: id}
	alive.TTL, alive.Status, alive.DeregisterCriticalServiceAfter = "30s", api.HealthPassing, "30m0s"
	expect.Done("register its check", agent.CheckRegisterOpts(alive, &api.QueryOptions{}))
	expect.Done("pass its TTL check", agent.UpdateTTLOpts(alive.ID, "", api.HealthPassing, &api.QueryOptions{}))
}

// Becomes the leader, and writes the list of nodes that each instance monitors.
func assignNodes(client *api.Client) (unlock func() error) {
	lock, err := client.LockKey(path + "leader")
	expect.Done("leader", err)
	lost, err := lock.Lock(nil)
	expect.Done("leader", err)
	expect.Same("leader", lost != nil, true)
	nodes, meta, err := client.Catalog().Nodes(&api.QueryOptions{NodeMeta: map[string]string{"external-node": "true"}})
	expect.Done("external nodes", err)
	expect.Same("external nodes", len(nodes) == 1 && nodes[0].Node == external && meta.LastIndex > 0, true)
	var monitors []*api.ServiceEntry
	expect.Until("a monitor is healthy", func() bool {
		monitors, _, err = client.Health().Service("consul-esm", "", true, nil)
		expect.Done("monitors", err)
		return len(monitors) == 1
	})
	list, _ := json.Marshal(map[string][]string{"Nodes": nil, "Probes": {external}})
	ok, answer, _, err := client.KV().Txn(api.KVTxnOps{
		{Verb: api.KVDeleteTree, Key: path + "agents/"},
		{Verb: api.KVSet, Key: path + "agents/" + monitors[0].Service.ID, Value: list},
	}, &api.QueryOptions{})
	expect.Done("assign the nodes", err)
	expect.Same("assign the nodes", ok && len(answer.Errors) == 0, true)
	pair, _, err := client.KV().Get(path+"agents/"+id, nil)
	expect.Done("own nodes", err)
	expect.Same("own nodes", string(pair.Value), string(list))
	return lock.Unlock
}

// Runs the health check by its definition, and writes the result with check-and-set.
func runCheck(client *api.Client) string {
	found, _, err := client.Health().State(api.HealthAny, &api.QueryOptions{
		NodeMeta: map[string]string{"external-node": "true"}, WaitTime: 45 * time.Second,
	})
	expect.Done("checks", err)
	place := slices.IndexFunc(found, func(one *api.HealthCheck) bool { return one.CheckID == check })
	expect.Same("the check", place >= 0, true)
	definition := found[place].Definition
	expect.Same("its interval", definition.IntervalDuration, 10*time.Second)
	status, output := api.HealthCritical, ""
	if answer, err := http.Get(definition.HTTP); err != nil {
		output = err.Error()
	} else if output = answer.Status; answer.StatusCode == http.StatusOK {
		status = api.HealthPassing
	}
	current, _, err := client.Health().Node(external, &api.QueryOptions{RequireConsistent: true})
	expect.Done("read the check again", err)
	place = slices.IndexFunc(current, func(one *api.HealthCheck) bool { return one.CheckID == check })
	next, old := *current[place], *current[place]
	next.Status, next.Output = status, output
	ok, answer, _, err := client.Txn().Txn(api.TxnOps{{Check: &api.CheckTxnOp{Verb: api.CheckCAS, Check: next}}}, nil)
	expect.Done("write the result", err)
	expect.Same("write the result", ok && len(answer.Errors) == 0, true)
	old.Status = "warning"
	ok, answer, _, err = client.Txn().Txn(api.TxnOps{{Check: &api.CheckTxnOp{Verb: api.CheckCAS, Check: old}}}, nil)
	expect.Done("write a result with an old index", err)
	expect.Same("write a result with an old index", !ok && len(answer.Errors) == 1, true)
	return status
}

// Finds the checks of a namespace in both ways: up to version 0.9, consul-esm asks for each namespace of the list; since
// then, it asks for all at once if the agent's version has "+ent".
func checkInNamespace(client *api.Client) {
	_, err := client.Catalog().Register(&api.CatalogRegistration{
		Node: external, SkipNodeUpdate: true, Service: &api.AgentService{ID: "esm-web1", Service: "esm-web", Namespace: "red"},
		Checks: api.HealthChecks{{Node: external, CheckID: check, Name: "red", ServiceID: "esm-web1"}},
	}, nil)
	expect.Done("register a service in a namespace", err)
	namespaces, _, err := client.Namespaces().List(nil)
	expect.Done("list the namespaces", err)
	var listed []string
	for _, one := range namespaces {
		listed = append(listed, one.Name)
	}
	self, err := client.Agent().Self()
	expect.Done("self", err)
	wildcard := ""
	if strings.Contains(fmt.Sprint(self["Config"]["Version"]), "+ent") {
		wildcard = "*"
	}
	for status, asked := range map[string][]string{api.HealthPassing: listed, api.HealthWarning: {wildcard}} {
		var found api.HealthChecks
		for _, namespace := range asked {
			more, _, err := client.Health().State(api.HealthAny, &api.QueryOptions{
				NodeMeta: map[string]string{"external-node": "true"}, Namespace: namespace,
			})
			expect.Done("checks", err)
			found = append(found, more...)
		}
		isWanted := func(one *api.HealthCheck) bool { return one.CheckID == check && one.Name == "red" }
		place := slices.IndexFunc(found, isWanted)
		expect.Same(fmt.Sprint("the check is found in ", asked), place >= 0, true)
		current, _, err := client.Health().Node(external, &api.QueryOptions{Namespace: found[place].Namespace})
		expect.Done("read the check again", err)
		next := *current[slices.IndexFunc(current, isWanted)]
		next.Status = status
		ok, _, _, err := client.Txn().Txn(api.TxnOps{{Check: &api.CheckTxnOp{Verb: api.CheckCAS, Check: next}}}, nil)
		expect.Done("write the result", err)
		expect.Same("write the result", ok, true)
		for namespace, wanted := range map[string]string{"red": status, "default": api.HealthCritical} {
			checks, _, err := client.Health().Checks("esm-web", &api.QueryOptions{Namespace: namespace})
			expect.Done("health", err)
			expect.Same("health in "+namespace, checks.AggregatedStatus(), wanted)
		}
	}
}

// Writes the results of a ping: the node's health check, the time of its first failure, and its network coordinate.
func reportPing(client *api.Client) {
	key := path + "probes/" + external
	since, _ := time.Now().UTC().GobEncode()
	node := func(status string) *api.TxnOp {
		return &api.TxnOp{Check: &api.CheckTxnOp{Verb: api.CheckSet, Check: api.HealthCheck{
			Node: external, CheckID: "externalNodeHealth", Name: "External Node Status", Status: status, Output: "Node " + status,
		}}}
	}
	write := func(what string, operations ...*api.TxnOp) {
		ok, answer, _, err := client.Txn().Txn(operations, nil)
		expect.Done(what, err)
		expect.Same(what, ok && len(answer.Errors) == 0, true)
	}
	write("node fails", &api.TxnOp{KV: &api.KVTxnOp{Verb: api.KVSet, Key: key, Value: since}}, node(api.HealthCritical))
	entries, _, err := client.Health().Service("esm-web", "", true, nil)
	expect.Done("health", err)
	expect.Same("healthy services on a failed node", len(entries), 0)
	pair, _, err := client.KV().Get(key, nil)
	expect.Done("time of the first failure", err)
	forget := &api.TxnOp{KV: &api.KVTxnOp{Verb: api.KVDeleteCAS, Key: key, Index: pair.ModifyIndex}}
	write("node recovers", forget, node(api.HealthPassing))

	// A new node has no coordinate; consul-esm starts from the agent's own.
	_, _, err = client.Coordinate().Node(external, nil)
	expect.Same("no coordinate yet", err == nil || strings.Contains(err.Error(), "Unexpected response code: 404"), true)
	self, err := client.Agent().Self()
	expect.Done("self", err)
	own, _ := json.Marshal(self["Coord"])
	entry := &api.CoordinateEntry{Node: external}
	expect.Done("the agent's coordinate", json.Unmarshal(own, &entry.Coord))
	expect.Same("the agent's coordinate", len(entry.Coord.Vec), 8)
	_, err = client.Coordinate().Update(entry, nil)
	expect.Done("update the coordinate", err)
}

func main() {
	client, err := api.NewClient(&api.Config{Address: os.Args[1]})
	expect.Done("client", err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	expect.Done("the external node", err)
	node := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}
	go func() { _ = node.Serve(listener) }()
	versions(client)
	register(client, listener.Addr().String())
	unlock := assignNodes(client)
	expect.Same("check of a running service", runCheck(client), api.HealthPassing)
	expect.Done("stop the external node", node.Close())
	expect.Same("check of a stopped service", runCheck(client), api.HealthCritical)
	checkInNamespace(client)
	reportPing(client)
	expect.Done("release the leader lock", unlock())
	expect.Done("deregister the monitor", client.Agent().ServiceDeregisterOpts(id, &api.QueryOptions{}))
	_, err = client.Catalog().Deregister(&api.CatalogDeregistration{Node: external}, nil)
	expect.Done("deregister the node", err)
	_, err = client.KV().DeleteTree(path, nil)
	expect.Done("clean up", err)
	fmt.Println("consul-esm's requests: all checks passed")
}
