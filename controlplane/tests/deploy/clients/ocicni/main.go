// The network operations of CRI-O, with its library, for the test of the CNI plugin: ocicni DIR OPERATION [POD]
//
// DIR has the directories net, bin and cache, and the network namespace of each pod in netns. The operations are add, which
// prints the result, check, del, status, and gc, which keeps only POD.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"path/filepath"

	"github.com/cri-o/ocicni/pkg/ocicni"
)

func main() {
	dir := func(name string) string { return filepath.Join(os.Args[1], name) }
	plugin, err := ocicni.InitCNINoInotify("", dir("net"), dir("cache"), dir("bin"))
	if err != nil {
		log.Fatal(err)
	}
	name := os.Args[len(os.Args)-1]
	pod := ocicni.PodNetwork{Name: name, Namespace: "shop", ID: name, UID: name, NetNS: dir("netns/" + name)}
	if err := run(plugin, os.Args[2], pod); err != nil {
		log.Fatal(err)
	}
}

func run(plugin ocicni.CNIPlugin, operation string, pod ocicni.PodNetwork) error {
	switch operation {
	case "add":
		results, err := plugin.SetUpPod(pod)
		if err != nil {
			return err
		}
		return results[0].Result.Print()
	case "check":
		_, err := plugin.GetPodNetworkStatus(pod)
		return err
	case "del":
		return plugin.TearDownPod(pod)
	case "status":
		return plugin.Status()
	case "gc":
		return plugin.GC(context.Background(), []*ocicni.PodNetwork{&pod})
	}
	return errors.New("unknown operation " + operation)
}
