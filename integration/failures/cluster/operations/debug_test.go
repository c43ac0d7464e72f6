package operations

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	mqtt311 "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestTraceCommandShowsAClientOfAnotherNode(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	device := c.Nodes[2].DialMQTT(t, "pump-1", func(o *mqtt311.ClientOptions) {
		o.SetUsername(harness.ClusterUser).SetPassword(harness.ClusterPassword)
	})

	done := make(chan struct{})
	defer close(done)
	go func() {
		for {
			select {
			case <-done:
				return
			case <-device.Publish("dev/1", 1, false, "reading").Done():
			}
		}
	}()

	wait.For(t, "a trace with a publish and its acknowledgement", func() bool {
		out, code := clustertest.Command(t, c.Nodes[0], "trace --client-id pump-1 --duration 1s")
		if code != 0 {
			t.Fatalf("exit code: got %d, want 0:\n%.2000s", code, out)
		}
		return strings.Contains(out, `mqtt client "pump-1", user "`+harness.ClusterUser+`", tenant "/", node 3`) &&
			strings.Contains(out, `-> PUBLISH topic="dev/1" qos=1`) &&
			strings.Contains(out, `payload="reading"`) && strings.Contains(out, "<- PUBACK id=")
	})
}

// readBundle returns the files of a debug bundle by their names below its directory, decompressed.
func readBundle(t *testing.T, name string) map[string]string {
	t.Helper()
	unzip := func(data []byte) []byte {
		r, err := gzip.NewReader(bytes.NewReader(data))
		harness.Must(t, err)
		data, err = io.ReadAll(r)
		harness.Must(t, err)
		return data
	}

	data, err := os.ReadFile(name)
	harness.Must(t, err)
	files := map[string]string{}
	for archive := tar.NewReader(bytes.NewReader(unzip(data))); ; {
		h, err := archive.Next()
		if err == io.EOF {
			return files
		}
		harness.Must(t, err)
		content, err := io.ReadAll(archive)
		harness.Must(t, err)
		if strings.HasSuffix(h.Name, ".pprof") {
			content = unzip(content)
		}
		_, name, _ := strings.Cut(h.Name, "/")
		files[name] = string(content)
	}
}

func TestDebugBundleHasAllNodesAndNoSecrets(t *testing.T) {
	const secret = "s3cr3t"
	c := harness.StartCluster(t, harness.ClusterConfig{
		Nodes: 3,
		Args: []string{
			"--log-level", "debug", "--auth-http-user-path", "http://127.0.0.1:1/user?key=" + secret,
			"--auth-http-vhost-path", "http://127.0.0.1:1/v", "--auth-http-resource-path", "http://127.0.0.1:1/r",
			"--auth-http-topic-path", "http://127.0.0.1:1/t",
		},
	})

	asked := c.Nodes[0]
	asked.API().Must(t, "PUT", "users/watcher", `{"password": "`+secret+`", "tags": "monitoring"}`)
	asked.API().Must(t, "PUT", "queues/%2F/orders", `{"durable": true}`)
	clustertest.PublishBody(t, asked, secret, "orders")
	asked.API().As("stranger", secret).Call(t, "GET", "whoami", nil) // the node logs that it cannot reach the service
	asked.API().As("watcher", secret).Expect(t, http.StatusUnauthorized, "POST", "diagnostics/1", "{}")

	collect := func(nodes string, want map[string]string) {
		t.Helper()
		name := filepath.Join(t.TempDir(), "bundle.tar.gz")
		clustertest.WantCommand(t, asked, "debug bundle --cpu 1s --file "+name, 0, "with "+nodes+" of 3 nodes")

		files := readBundle(t, name)
		for name, text := range want {
			if !strings.Contains(files[name], text) {
				t.Errorf("%s: got %.300q, want it to contain %q", name, files[name], text)
			}
		}

		for name, content := range files {
			if at := strings.Index(content, secret); at >= 0 {
				t.Errorf("%s has a secret: %q", name, content[max(at-100, 0):at+len(secret)])
			}
		}

		if nodes == "3" && files["errors.txt"] != "" {
			t.Errorf("errors.txt: got %q, want none", files["errors.txt"])
		}
	}

	collect("3", map[string]string{
		"status/cluster.json":   "replicas",
		"status/queues.json":    "orders",
		"node-1/process.txt":    "version",
		"node-2/config.yaml":    "id: 2",
		"node-2/metrics.txt":    "trivium_ready",
		"node-3/log.txt":        "startup complete",
		"node-3/goroutines.txt": "raft",
		"node-3/cpu.pprof":      "cpu",
		"node-3/heap.pprof":     "inuse_space",
	})

	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	collect("1", map[string]string{
		"status/cluster.json": "replicas",
		"node-1/log.txt":      "startup complete",
		"errors.txt":          "node 3",
	})
}
