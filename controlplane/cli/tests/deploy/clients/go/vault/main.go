// Sends the requests of Vault, as its public sources have them (physical/consul, serviceregistration/consul), and
// checks the response fields that it reads: vault HOST:PORT.
package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"

	"weft.example/clients/expect"
)

const path = "vault/"

// Vault requires transactions of 128 get-or-empty operations for its integrated undo logs.
func capabilities(client *api.Client) {
	operations := make(api.TxnOps, 128)
	for place := range operations {
		operations[place] = &api.TxnOp{KV: &api.KVTxnOp{Verb: api.KVGetOrEmpty, Key: path + "F35C28E1-7035-40BB-B865-6BED9E3A1B28"}}
	}
	ok, answer, _, err := client.Txn().Txn(operations, (&api.QueryOptions{}).WithContext(context.Background()))
	expect.Done("128 reads at once", err)
	expect.Same("128 reads at once", ok && len(answer.Errors) == 0 && len(answer.Results) == 128, true)
}

// Takes the active node's lock. Each write of Vault checks the session that holds the lock.
func storage(client *api.Client) {
	session, _, err := client.Session().Create(&api.SessionEntry{Name: "Vault Lock", TTL: "15s"}, nil)
	expect.Done("session", err)
	lock, err := client.LockOpts(&api.LockOptions{
		Key: path + "core/lock", Value: []byte("node-1"), Session: session, MonitorRetries: 5, LockWaitTime: api.DefaultLockWaitTime,
		SessionTTL: "15s",
	})
	expect.Done("lock", err)
	lost, err := lock.Lock(nil)
	expect.Done("lock", err)
	expect.Same("lock", lost != nil, true)
	pair, _, err := client.KV().Get(path+"core/lock", &api.QueryOptions{RequireConsistent: true})
	expect.Done("lock holder", err)
	expect.Same("lock holder", pair.Session == session && string(pair.Value) == "node-1", true)

	write := func(operations ...*api.KVTxnOp) (bool, *api.TxnResponse, error) {
		all := api.TxnOps{{KV: &api.KVTxnOp{Verb: api.KVCheckSession, Key: path + "core/lock", Session: session}}}
		for _, operation := range operations {
			operation.Key = path + operation.Key
			all = append(all, &api.TxnOp{KV: operation})
		}
		ok, answer, _, err := client.Txn().Txn(all, &api.QueryOptions{})
		return ok, answer, err
	}
	value := []byte{0, 0xff, 'x'}
	ok, answer, err := write(
		&api.KVTxnOp{Verb: api.KVGetOrEmpty, Key: "logical/a b/%2F"},
		&api.KVTxnOp{Verb: api.KVSet, Key: "logical/a b/%2F", Value: value},
		&api.KVTxnOp{Verb: api.KVSet, Key: "logical/c", Value: value},
		&api.KVTxnOp{Verb: api.KVDelete, Key: "logical/none"},
	)
	expect.Done("write", err)
	expect.Same("write", ok && len(answer.Errors) == 0, true)
	pair, _, err = client.KV().Get(path+"logical/a b/%2F", nil)
	expect.Done("read", err)
	expect.Same("read", pair != nil && bytes.Equal(pair.Value, value), true)
	pair, _, err = client.KV().Get(path+"logical/none", nil)
	expect.Done("read a missing key", err)
	expect.Same("read a missing key", pair == nil, true)
	keys, _, err := client.KV().Keys(path+"logical/", "/", nil)
	expect.Done("list", err)
	expect.Same("list", keys, []string{path + "logical/a b/", path + "logical/c"})

	// Vault looks for "is too large" in the error message.
	_, _, err = write(&api.KVTxnOp{Verb: api.KVSet, Key: "large", Value: make([]byte, 600*1024)})
	expect.Same("a value of 600 KiB", err != nil && strings.Contains(err.Error(), "is too large"), true)

	// After the lock is lost, the first operation of the next write fails: the session check.
	expect.Done("unlock", lock.Unlock())
	ok, answer, err = write(&api.KVTxnOp{Verb: api.KVSet, Key: "logical/c", Value: []byte("late")})
	expect.Done("write without the lock", err)
	expect.Same("write without the lock", !ok && len(answer.Errors) > 0 && answer.Errors[0].OpIndex == 0, true)
	_, err = client.KV().DeleteTree(path, nil)
	expect.Done("clean up", err)
}

// A Vault node reports by a TTL check whether it is sealed, and by its tags whether it is active.
func registration(client *api.Client) {
	agent, id := client.Agent(), "vault:/run/vault//vault.sock:-1"
	self, err := agent.Self()
	expect.Done("self", err)
	address, ok := self["Member"]["Addr"].(string)
	expect.Same("address", ok && address != "", true)
	service := &api.AgentServiceRegistration{ID: id, Name: "vault", Tags: []string{"active", "initialized"}, Port: 8200, Address: address}
	expect.Done("register", agent.ServiceRegister(service))
	check := &api.AgentCheckRegistration{
		ID: id + ":vault-sealed-check", Name: "Vault Sealed Status", ServiceID: id,
		Notes:             "Vault service is healthy when Vault is in an unsealed status and can become an active Vault server",
		AgentServiceCheck: api.AgentServiceCheck{TTL: (5 * time.Second).String(), Status: api.HealthPassing},
	}
	expect.Done("register the check", agent.CheckRegister(check))
	found, _, err := client.Catalog().Service("vault", "", &api.QueryOptions{AllowStale: true})
	expect.Done("find the service", err)
	expect.Same("find the service", len(found) == 1 && found[0].ServiceID == id && len(found[0].ServiceTags) == 2, true)
	expect.Done("unsealed", agent.PassTTL(check.ID, "Vault Unsealed"))
	healthy := func() int {
		entries, _, err := client.Health().Service("vault", "active", true, nil)
		expect.Done("health", err)
		return len(entries)
	}
	expect.Until("unsealed", func() bool { return healthy() == 1 })
	expect.Done("sealed", agent.FailTTL(check.ID, "Vault Sealed"))
	expect.Until("sealed", func() bool { return healthy() == 0 })
	expect.Done("deregister", agent.ServiceDeregister(id))
	_, err = agent.Services()
	expect.Done("services", err)
	expect.Until("the service is deregistered", func() bool {
		left, _, err := client.Catalog().Service("vault", "", nil)
		return err == nil && len(left) == 0
	})
}

func main() {
	client, err := api.NewClient(&api.Config{Address: os.Args[1]})
	expect.Done("client", err)
	capabilities(client)
	storage(client)
	registration(client)
	fmt.Println("Vault's requests: all checks passed")
}
