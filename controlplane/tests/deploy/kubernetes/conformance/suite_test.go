// Runs the conformance suite of the Gateway API against the cluster of KUBECONFIG.
package conformance

import (
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"
	"sigs.k8s.io/controller-runtime/pkg/client"
	gateway "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/gateway-api/conformance"
	"sigs.k8s.io/gateway-api/conformance/utils/kubernetes"
	"sigs.k8s.io/gateway-api/conformance/utils/suite"
	"sigs.k8s.io/gateway-api/pkg/features"
)

func TestConformance(t *testing.T) {
	options := conformance.DefaultOptions(t)
	options.ManifestFS = []fs.FS{manifests(t)}
	options.SupportedFeatures = supportedFeatures(t, options)
	// The suite shares the processors with the whole cluster, and a new Gateway first has to start its pod.
	options.TimeoutConfig.DefaultPollInterval = 500 * time.Millisecond
	options.TimeoutConfig.MaxTimeToConsistency = time.Minute
	options.TimeoutConfig.NamespacesMustBeReady = 10 * time.Minute
	conformance.RunConformanceWithOptions(t, options)
}

// The features of the GatewayClass and all those of a mesh. Without a profile for Gateways or for a mesh, the suite does
// not start the pods for it.
func supportedFeatures(t *testing.T, options suite.ConformanceOptions) []features.FeatureName {
	kubernetes.GWCMustHaveAcceptedConditionTrue(t, options.Client, options.TimeoutConfig, options.GatewayClassName)
	var class gateway.GatewayClass
	require.NoError(t, options.Client.Get(t.Context(), client.ObjectKey{Name: options.GatewayClassName}, &class))
	names := features.SetsToNamesSet(features.MeshExtendedFeatures)
	for _, feature := range class.Status.SupportedFeatures {
		names.Insert(features.FeatureName(feature.Name))
	}
	// The profiles add their core features.
	return names.Delete(features.SupportGateway).UnsortedList()
}

// The suite's manifests with the images of the test cluster, one pod for each Deployment, and no backend for UDP.
func manifests(t *testing.T) fs.FS {
	image := regexp.MustCompile(`registry\.k8s\.io/gateway-api/(echo-\w+):\S+`)
	files := fstest.MapFS{}
	require.NoError(t, fs.WalkDir(conformance.Manifests, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".yaml") {
			return err
		}
		content, err := conformance.Manifests.ReadFile(path)
		text := strings.ReplaceAll(image.ReplaceAllString(string(content), "test/$1:1"), "replicas: 2", "replicas: 1")
		isForUDP := func(document string) bool { return strings.Contains(document, "registry.k8s.io/coredns") }
		documents := slices.DeleteFunc(strings.Split(text, "\n---\n"), isForUDP)
		files[path] = &fstest.MapFile{Data: []byte(strings.Join(documents, "\n---\n"))}
		return err
	}))
	return files
}
