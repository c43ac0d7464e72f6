package formats

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/metasvc/version"
)

var previous = flag.String("previous", "", "binary of the previous release, for TestRollback")

// A stored directory has each state twice, with these suffixes in its names.
const (
	checkpointed = "old" // in checkpoints and segments
	logged       = "new" // only in the write-ahead log
)

// century is longer than the fixtures are kept. A check allows for the expiry of whatever cannot get this long.
const (
	century       = "876000h"
	centuryMillis = int64(876000 * 3600 * 1000)
)

// A state is one kind of stored state. write creates it with real clients, and may leave them
// connected. check reads it after a crash or a restore, at any later date.
type state struct {
	name         string
	since        version.Number // the first version whose fixtures have it
	write, check func(c *clients)
}

var states = slices.Concat(amqpStates, kafkaStates, mqttStates, adminStates)

// clients reach a broker on behalf of one copy of a state.
type clients struct {
	*testing.T
	harness.Addresses
	suffix string
}

// name returns the name of an object of this copy.
func (c *clients) name(base string) string { return base + "-" + c.suffix }

func (c *clients) must(err error) {
	c.Helper()
	harness.Must(c.T, err)
}

// api sends a request that must succeed, and returns the response.
func (c *clients) api(method, path, body string) string {
	c.Helper()
	status, answer := c.request(method, path, body)
	if status >= http.StatusMultipleChoices {
		c.Fatalf("%s %s: status %d: %s", method, path, status, answer)
	}
	return answer
}

// request sends a request to the HTTP API as guest and returns the response's status and body. In
// path and body, @ stands for a hyphen and the suffix.
func (c *clients) request(method, path, body string) (int, string) {
	c.Helper()
	expand := strings.NewReplacer("@", "-"+c.suffix).Replace
	return c.API().Call(c, method, expand(path), expand(body))
}

// await waits until the response to a GET contains all texts, in which @ is as for request. It
// retries after an error status, because a coordinator may still be loading its state.
func (c *clients) await(path string, texts ...string) {
	c.Helper()
	var answer string
	found := false
	defer func() {
		if !found {
			c.Logf("last response: %.2000s", answer)
		}
	}()

	wait.For(wait.Within(c.T, 6*harness.Timeout), fmt.Sprintf("%s has %q", path, texts), func() bool {
		var status int
		status, answer = c.request(http.MethodGet, path, "")
		found = status == http.StatusOK && !slices.ContainsFunc(texts, func(text string) bool {
			return !strings.Contains(answer, strings.ReplaceAll(text, "@", "-"+c.suffix))
		})
		return found
	})
}

func (c *clients) want(what string, got []string, want ...string) {
	c.Helper()
	if !slices.Equal(got, want) {
		c.Errorf("%s: got %q, want %q", what, got, want)
	}
}

// startNode starts a broker with the settings of the fixtures.
func startNode(t *testing.T, binary, dir string) *harness.Broker {
	t.Helper()
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "allow")
	}))
	t.Cleanup(backend.Close)

	peers := ports.Address(t)
	args := []string{
		"--data", dir, "--cluster", peers, "--cluster-data-groups", "2", "--auth-http-tenants", "/",
		"--mqtt-max-backlog-age", century, "--kafka-transactional-id-expiry", century,
	}

	for _, kind := range []string{"user", "vhost", "resource", "topic"} {
		args = append(args, "--auth-http-"+kind+"-path", backend.URL)
	}
	b := harness.StartBinary(t, binary, args...)
	b.Dir = dir
	return b
}

// populate writes all states up to version v, and kills the broker while its clients are connected.
func populate(t *testing.T, b *harness.Broker, v version.Number) {
	write := func(suffix string) {
		for _, s := range states {
			if s.since <= v {
				t.Logf("writing %s (%s)", s.name, suffix)
				s.write(&clients{t, b.Addresses, suffix})
			}
		}
	}

	c := &clients{T: t, Addresses: b.Addresses}
	wait.For(wait.Within(t, 6*harness.Timeout), "both data groups are ready", func() bool {
		var status harness.Status
		c.must(json.Unmarshal([]byte(c.api(http.MethodGet, "cluster", "")), &status))
		return len(status.Groups) == 3 && status.Groups[2].Ready
	})

	write(checkpointed)
	backUp(t, b) // writes the checkpoints of the data groups
	wait.Above(wait.Within(t, 6*harness.Timeout), "the catalog has written its periodic checkpoint", 0, func() int {
		files, _ := filepath.Glob(filepath.Join(b.Dir, "catalog", "*.ckpt"))
		return len(files)
	})

	write(logged)
	b.Kill()
}

func backUp(t *testing.T, b *harness.Broker) (dir string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "backup")
	harness.ExpectOutput(t, 0, []string{"backup", "--url", "http://" + b.HTTP, "--to", dir, "--rate", "0"})
	return dir
}

func verify(t *testing.T, b *harness.Broker, v version.Number) {
	(&clients{T: t, Addresses: b.Addresses}).await("cluster/version", fmt.Sprintf(`"cluster_version":%d,`, v))
	for _, s := range states {
		for _, suffix := range []string{checkpointed, logged} {
			if s.since <= v {
				t.Run(s.name+" "+suffix, func(t *testing.T) {
					t.Parallel()
					s.check(&clients{t, b.Addresses, suffix})
				})
			}
		}
	}
}

func TestReadsStoredDirectory(t *testing.T) {
	for _, v := range Versions() {
		t.Run(fmt.Sprint("v", v), func(t *testing.T) { verify(t, startNode(t, harness.Binary(t), Unpack(t, v, "node")), v) })
	}
}

// A node of version 2 would ignore these settings, and for example move a whole queue.
func TestRequestsOfVersion3WaitForFinalize(t *testing.T) {
	node := startNode(t, harness.Binary(t), Unpack(t, version.V2, "node"))
	run := func(code int, command, want string) {
		t.Helper()
		harness.ExpectOutput(t, code, append(strings.Fields(command), "--url", "http://"+node.HTTP), want)
	}
	run(0, "queue create from", "")
	run(0, "queue create to", "")
	commands := []string{
		"queue search from --where a=1", "find --where a=1", "queue move from to --where a=1", "queue redrive from --where a=1",
		"queue replay from to --yes --where a=1", "shovel set where src-exchange=amq.fanout dest-queue=to --where a=1",
		"shovel set otherwise src-queue=from dest-queue=to --field a=1 --otherwise rest",
		"shovel set state --stopped src-queue=from dest-uri=mqtt://" + node.MQTT + " state-topic=state",
		"route set dollar from $a/{key}",
	}

	for _, command := range commands {
		run(1, command, "needs cluster version 3")
	}

	run(0, "cluster finalize", "")
	for _, command := range commands {
		run(0, command, "")
	}
}

func TestRestoresStoredBackup(t *testing.T) {
	slow.Skip(t)
	for _, v := range Versions() {
		t.Run(fmt.Sprint("v", v), func(t *testing.T) {
			dir := t.TempDir()
			harness.ExpectOutput(t, 0, []string{"restore", "--from", Unpack(t, v, "backup"), "--data", dir})
			verify(t, startNode(t, harness.Binary(t), dir), v)
		})
	}
}

// The previous release reads everything that this program writes into a directory of that release.
func TestRollback(t *testing.T) {
	if *previous == "" {
		t.Skip("make test-rollback runs this")
	}
	dir := t.TempDir()
	old := startNode(t, *previous, dir)

	var status struct {
		Version version.Number `json:"cluster_version"`
	}
	harness.Must(t, json.Unmarshal([]byte((&clients{T: t, Addresses: old.Addresses}).api(http.MethodGet, "cluster/version", "")),
		&status))
	old.Stop()
	populate(t, startNode(t, harness.Binary(t), dir), status.Version)
	verify(t, startNode(t, *previous, dir), status.Version)
}

// TestWriteFixtures is the first step of `make formats`.
func TestWriteFixtures(t *testing.T) {
	if !Writing() {
		t.Skip("make formats runs this")
	}

	t.Run("states", func(t *testing.T) {
		dir := t.TempDir()
		b := startNode(t, harness.Binary(t), dir)
		populate(t, b, version.Latest)
		writeArchive(t, "node", readTree(t, dir))
		b.Run()
		writeArchive(t, "backup", readTree(t, backUp(t, b)))
	})

	t.Run("linked", writeLinkedFixture)
	t.Run("tiered", writeTieredFixture)
}

// writeArchive stores files without owners, times, and the KV index, which every start rebuilds.
func writeArchive(t *testing.T, name string, files map[string][]byte) {
	t.Helper()
	var out bytes.Buffer
	stream, err := zstd.NewWriter(&out, zstd.WithEncoderLevel(zstd.SpeedBetterCompression))
	harness.Must(t, err)
	w := tar.NewWriter(stream)

	for _, file := range slices.Sorted(maps.Keys(files)) {
		if strings.HasPrefix(file, "kv/") || file == "lock" {
			continue
		}
		if local := filepath.Join(os.TempDir(), "Test"); bytes.Contains(files[file], []byte(local)) {
			t.Errorf("%s of %s contains a path below %s", file, name, local)
		}

		harness.Must(t, w.WriteHeader(&tar.Header{Name: file, Mode: 0o600, Size: int64(len(files[file]))}))
		_, err := w.Write(files[file])
		harness.Must(t, err)
	}

	harness.Must(t, w.Close())
	harness.Must(t, stream.Close())
	Write(t, name+".tar.zst", out.Bytes())
}
