// A leader election with the lock of Go's hashicorp/consul/api, as many programs have one: elect HOST:PORT. It prints
// "leads TERM" when it gets the lock and "lost TERM" when it loses the lock. TERM is a counter in the KV store.
package main

import (
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/hashicorp/consul/api"
)

func main() {
	client, err := api.NewClient(&api.Config{Address: os.Args[1]})
	if err != nil {
		panic(err)
	}
	for ; ; time.Sleep(200 * time.Millisecond) {
		lock, err := client.LockOpts(&api.LockOptions{
			Key: "elect/leader", SessionTTL: "10s", LockDelay: time.Second,
			// While the servers elect a leader, requests fail: retry, as the lock is held until its session expires.
			MonitorRetries: 10, MonitorRetryTime: 500 * time.Millisecond,
		})
		if err != nil {
			panic(err)
		}
		lost, err := lock.Lock(nil)
		if err != nil {
			continue
		}
		term, err := count(client)
		if err != nil {
			_ = lock.Unlock()
			continue
		}
		fmt.Println("leads", term)
		<-lost
		fmt.Println("lost", term)
		_ = lock.Unlock()
	}
}

// Increments the term with check-and-set, so that no two programs get the same term, even if one has lost the lock.
func count(client *api.Client) (uint64, error) {
	for {
		pair, _, err := client.KV().Get("elect/term", &api.QueryOptions{RequireConsistent: true})
		if err != nil {
			return 0, err
		}
		next := &api.KVPair{Key: "elect/term"}
		var term uint64
		if pair != nil {
			next.ModifyIndex = pair.ModifyIndex
			term, _ = strconv.ParseUint(string(pair.Value), 10, 64)
		}
		next.Value = []byte(strconv.FormatUint(term+1, 10))
		if swapped, _, err := client.KV().CAS(next, nil); err != nil || swapped {
			return term + 1, err
		}
	}
}
