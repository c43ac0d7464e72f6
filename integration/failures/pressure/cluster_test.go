package pressure

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// onSmallVolume moves a node's data to a small volume.
func onSmallVolume(t *testing.T, n *harness.Node, size string) {
	t.Helper()
	n.Kill()
	aside := t.TempDir()
	copied := func(from, to string) {
		out, err := exec.Command("cp", "-a", from+"/.", to).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}

	copied(n.Dir, aside)
	harness.MountVolume(t, n.Dir, size)
	t.Cleanup(n.Kill)
	copied(aside, n.Dir)
	harness.Must(t, n.Run())
}

// Only the node with a full disk reports a local alarm, with current figures. All nodes
// report the cluster alarm.
func TestDiskAlarmIsPerNode(t *testing.T) {
	slow.Skip(t)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, Args: []string{"--disk-low", "48MiB"}})

	harness.Must(t, c.WaitHealthy(3*harness.Timeout))
	low, err := c.Leader(3 * harness.Timeout)
	harness.Must(t, err)
	onSmallVolume(t, low, "300m")
	harness.Must(t, c.WaitHealthy(3*harness.Timeout))
	const local, all = "/api/health/checks/local-alarms", "/api/health/checks/alarms"
	row := fmt.Sprintf("/api/nodes/trivium@%d", low.ID)
	checks := func() string { // describes the mismatch, or is empty
		for _, n := range c.Nodes {
			status, body := n.API().Call(t, http.MethodGet, local, nil)
			if status == http.StatusServiceUnavailable != (n == low) {
				return body
			}
			if status, body := n.API().Call(t, http.MethodGet, all, nil); status != http.StatusServiceUnavailable ||
				!strings.Contains(body, row[len("/api/nodes/"):]) {
				return body
			}

			var node struct {
				Alarm bool `json:"disk_free_alarm"`
			}
			_, body = n.API().Call(t, http.MethodGet, row, nil)
			if err := json.Unmarshal([]byte(body), &node); err != nil || !node.Alarm {
				return body
			}
			want := "0"
			if n == low {
				want = "1"
			}
			if _, body := n.API().Call(t, http.MethodGet, "/metrics", nil); !strings.Contains(body,
				`trivium_alarm{resource="disk"} `+want) || !strings.Contains(body, "trivium_disk_free_bytes ") {
				return "no metrics of its disk"
			}
		}
		return ""
	}

	empty := fill(t, low.Dir, 20<<20)
	wrong := ""
	notified := func() bool {
		wrong = checks()
		return wrong == ""
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(wrong)
		}
	})

	wait.For(t, "all nodes report the disk alarm", notified)
	full := fill(t, low.Dir, 0)
	belowOneMiB := regexp.MustCompile(`"[\d.]+ (B|KiB) of disk space free`)
	wait.For(t, "the health check reports the current free space", func() bool {
		_, body := low.API().Call(t, http.MethodGet, local, nil)
		return belowOneMiB.MatchString(body)
	})

	full()
	empty()
	wait.For(t, "the end of the alarm", func() bool {
		for _, n := range c.Nodes {
			if status, _ := n.API().Call(t, http.MethodGet, all, nil); status != http.StatusOK {
				return false
			}
		}
		return low.API().Status(t, http.MethodGet, local) == http.StatusOK
	})
}

func TestAddedNodesUnblockAFullCluster(t *testing.T) {
	slow.Skip(t)
	c := harness.StartCluster(t, harness.ClusterConfig{
		Nodes:   3,
		Guest:   true,
		Growing: true,
		Args:    []string{"--disk-low", "48MiB"},
	})

	for _, n := range c.Nodes {
		harness.Must(t, c.WaitHealthy(3*harness.Timeout))
		onSmallVolume(t, n, "300m")
	}
	harness.Must(t, c.WaitHealthy(3*harness.Timeout))

	first, body := c.Nodes[0], make([]byte, 1<<20)
	p, queues := newProducer(t, first.Addresses), []string{"a", "b", "c", "d", "e", "f"}
	for _, queue := range queues {
		harness.Declare(t, p.ch, queue)
		for range 5 {
			_, _ = rand.Read(body) // never fails
			confirmed(t, p.publish(t, queue, body))
		}
	}

	for _, n := range c.Nodes {
		fill(t, n.Dir, 20<<20)
	}
	wait.For(wait.Within(t, 3*harness.Timeout), "the status says why no group moves", func() bool {
		return strings.Contains(first.API().Must(t, http.MethodGet, "/api/cluster", nil), "no other node has room")
	})
	first.API().Expect(t, http.StatusBadRequest, http.MethodPost, "/api/cluster/isolate", `{"vhost": "/", "name": "a"}`)

	for range 3 {
		c.Add()
	}
	wait.For(wait.Within(t, 12*harness.Timeout), "the alarms end", func() bool { return !first.HasAlarm(t) })

	for _, queue := range queues {
		confirmed(t, p.publish(t, queue, []byte("x")))
		q, err := p.ch.QueueDeclarePassive(queue, true, false, false, false, nil)
		if err != nil || q.Messages != 6 {
			t.Errorf("queue %s: got %d messages and error %v, want 6", queue, q.Messages, err)
		}
	}
}

func TestDiskUseReturnsAfterASplit(t *testing.T) {
	slow.Skip(t)
	const stored = 192 << 20
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 1, Guest: true, Growing: true})
	harness.Must(t, c.WaitHealthy(3*harness.Timeout))
	n, body := c.Nodes[0], make([]byte, 1<<20)
	p, queues := newProducer(t, n.Addresses), []string{"a", "b", "c"}

	for _, queue := range queues {
		harness.Declare(t, p.ch, queue)
	}
	for i := range stored / len(body) {
		_, _ = rand.Read(body) // never fails
		confirmed(t, p.publish(t, queues[i%len(queues)], body))
	}

	_, err := n.Isolate("a")
	harness.Must(t, err)

	// A file that both data groups share counts twice, so the sum falls only as both rewrite it.
	wait.For(wait.Within(t, 3*harness.Timeout), "the segment files hold each message about once", func() bool {
		var bytes int64
		_ = filepath.Walk(n.Dir, func(path string, info os.FileInfo, err error) error { // files come and go
			if err == nil && strings.HasSuffix(path, ".seg") {
				bytes += info.Size()
			}
			return nil
		})
		return bytes >= stored && bytes <= stored+stored/10
	})
}
