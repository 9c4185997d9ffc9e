// Manages a primary and a secondary datacenter with Consul's Go client, through an agent of the secondary:
// federation HOST:PORT MANAGEMENT-TOKEN.
package main

import (
	"fmt"
	"os"
	"sort"

	"github.com/hashicorp/consul/api"

	"weft.example/clients/expect"
)

var inPrimary = &api.QueryOptions{Datacenter: "dc1"}

func datacenters(client *api.Client) {
	expect.Until("replication runs", func() bool {
		status, _, err := client.ACL().Replication(nil)
		return err == nil && status.Running && status.SourceDatacenter == "dc1" && !status.LastSuccess.IsZero()
	})
	names, err := client.Catalog().Datacenters()
	expect.Done("datacenters", err)
	expect.Same("datacenters", names, []string{"dc2", "dc1"})
	members, err := client.Agent().Members(true)
	expect.Done("members", err)
	names = nil
	for _, member := range members {
		names = append(names, member.Name)
	}
	sort.Strings(names)
	expect.Same("members", names, []string{"s-dc1.dc1", "s-dc2.dc2"})
	areas, err := client.Coordinate().Datacenters()
	expect.Done("coordinates", err)
	expect.Same("coordinates", len(areas), 2)
}

// Each datacenter has its own keys and its own catalog.
func ownData(client *api.Client) {
	_, err := client.KV().Put(&api.KVPair{Key: "place", Value: []byte("there")}, &api.WriteOptions{Datacenter: "dc1"})
	expect.Done("put", err)
	here, _, err := client.KV().Get("place", nil)
	expect.Done("get", err)
	there, _, err := client.KV().Get("place", inPrimary)
	expect.Done("get", err)
	expect.Same("keys", here == nil && string(there.Value) == "there", true)

	service := &api.AgentService{Service: "db", Port: 5432}
	_, err = client.Catalog().Register(&api.CatalogRegistration{Datacenter: "dc1", Node: "far", Address: "10.0.0.9", Service: service}, nil)
	expect.Done("register", err)
	query := api.ServiceQuery{Service: "db", Failover: api.QueryFailoverOptions{NearestN: 1}}
	id, _, err := client.PreparedQuery().Create(&api.PreparedQueryDefinition{Name: "db", Service: query}, nil)
	expect.Done("query", err)
	found, _, err := client.PreparedQuery().Execute(id, nil)
	expect.Done("query", err)
	expect.Same("query", fmt.Sprint(found.Datacenter, " ", found.Failovers, " ", found.Nodes[0].Node.Node), "dc1 1 far")
}

// What is written through the secondary can be read there at once, and is in the primary.
func sharedData(client *api.Client) {
	entry := &api.ServiceConfigEntry{Kind: api.ServiceDefaults, Name: "db", Protocol: "http"}
	_, _, err := client.ConfigEntries().Set(entry, nil)
	expect.Done("entry", err)
	copied, _, err := client.ConfigEntries().Get(api.ServiceDefaults, "db", nil)
	expect.Done("entry", err)
	entry.Protocol = "grpc"
	swapped, _, err := client.ConfigEntries().CAS(entry, copied.GetModifyIndex(), nil)
	expect.Done("compare-and-set", err)
	expect.Same("compare-and-set", swapped, true)

	_, err = client.Connect().IntentionUpsert(&api.Intention{SourceName: "web", DestinationName: "db", Action: api.IntentionActionAllow}, nil)
	expect.Done("intention", err)
	policy, _, err := client.ACL().PolicyCreate(&api.ACLPolicy{Name: "keys", Rules: `key_prefix "" { policy = "read" }`}, nil)
	expect.Done("policy", err)
	token, _, err := client.ACL().TokenCreate(&api.ACLToken{Policies: []*api.ACLTokenPolicyLink{{ID: policy.ID}}}, nil)
	expect.Done("token", err)
	domains := map[string]bool{}
	for _, datacenter := range []string{"dc2", "dc1"} {
		allowed, _, err := client.Connect().IntentionCheck(&api.IntentionCheck{Source: "web", Destination: "db"}, &api.QueryOptions{Datacenter: datacenter})
		expect.Done("intention", err)
		expect.Same("intention", allowed, true)
		_, _, err = client.KV().Get("place", &api.QueryOptions{Datacenter: datacenter, Token: token.SecretID})
		expect.Done("the new token", err)
		_, _, err = client.Agent().ConnectCALeaf("web", &api.QueryOptions{Datacenter: datacenter})
		expect.Done("leaf", err)
		roots, _, err := client.Connect().CARoots(&api.QueryOptions{Datacenter: datacenter})
		expect.Done("roots", err)
		domains[roots.TrustDomain+roots.ActiveRootID] = true
	}
	expect.Same("trust domains", len(domains), 1)
}

func main() {
	client, err := api.NewClient(&api.Config{Address: os.Args[1], Token: os.Args[2]})
	expect.Done("client", err)
	datacenters(client)
	ownData(client)
	sharedData(client)
	fmt.Println("federation: all checks passed")
}
