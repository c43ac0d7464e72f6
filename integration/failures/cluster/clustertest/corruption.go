package clustertest

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// BulkSize is the size of a record of bulk, in bytes.
const BulkSize = 256 << 10

// Bulk makes record n of a topic with much data.
func Bulk(n int) []byte {
	b := make([]byte, BulkSize)
	rng := rand.New(rand.NewPCG(uint64(n), 9))
	for i := 0; i < len(b); i += 8 {
		binary.LittleEndian.PutUint64(b[i:], rng.Uint64())
	}
	return b
}

// ProduceBulk appends the records from to to of the topic bulk.
func ProduceBulk(t *testing.T, nodes []*harness.Node, from, to int) {
	t.Helper()
	c, err := KafkaClient(nodes, kgo.DefaultProduceTopic("bulk"),
		kgo.AllowAutoTopicCreation(), kgo.ProducerBatchCompression(kgo.NoCompression()))
	harness.Must(t, err)
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for n := from; n < to; n++ {
		c.Produce(ctx, &kgo.Record{Value: Bulk(n)}, func(_ *kgo.Record, err error) {
			if err != nil {
				t.Errorf("record %d: %v", n, err)
			}
		})
	}
	harness.Must(t, c.Flush(ctx))
}

// ReadBulk reads the topic through a node, and compares every byte.
func ReadBulk(t *testing.T, n *harness.Node, want int) {
	t.Helper()
	log, err := replay(n, "bulk")
	if err != nil {
		t.Errorf("replay through node %d: %v", n.ID, err)
		return
	}

	if len(log) != want {
		t.Errorf("%d records, want %d", len(log), want)
	}

	for i, b := range log {
		if b != string(Bulk(i)) {
			t.Errorf("record %d differs", i)
			return
		}
	}
}

// NewBulkCluster returns an idle cluster with records in the bulk topic. A few hundred
// are enough to create segments.
func NewBulkCluster(t *testing.T, records int) *Fixture {
	t.Helper()
	RequireNemeses(t)
	a := NewIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	ProduceBulk(t, a.Cluster.Nodes, 0, records)
	return a
}

// Files lists a node's files with the given extension, recursively.
func Files(t *testing.T, n *harness.Node, ending string) (names []string) {
	t.Helper()
	harness.Must(t, filepath.WalkDir(n.Dir, func(path string, d os.DirEntry, err error) error {
		if err == nil && !d.IsDir() && filepath.Ext(path) == ending {
			names = append(names, path)
		}
		return nil // files come and go while it runs
	}))

	slices.Sort(names)
	return names
}

// ServeFrom transfers leadership to n. It retries because a node does not vote right
// after starting, and is refused as a leader while it repairs a segment.
func (a *Fixture) ServeFrom(n *harness.Node) {
	a.T.Helper()
	var refusal error
	for until := time.Now().Add(RecoveryTimeout); ; {
		leader := a.Leader()
		if leader == n {
			return
		}
		if time.Now().After(until) {
			a.T.Errorf("leader = %d, want %d; the last transfer returned %v", leader.ID, n.ID, refusal)
			return
		}

		refusal = n.Lead()
		_, _ = a.Cluster.NextLeader(leader, 3*time.Second) // else once more
	}
}

// Flip changes one bit in the middle of what a file holds.
func Flip(t *testing.T, name string) {
	t.Helper()
	b, err := os.ReadFile(name)
	harness.Must(t, err)
	end := len(b)
	for end > 0 && b[end-1] == 0 { // a log file ends in zeros, which hold nothing
		end--
	}

	if end < 100 {
		t.Fatalf("%s holds only %d bytes", name, end)
	}

	b[end/2] ^= 1 << 3
	harness.Must(t, os.WriteFile(name, b, 0o600))
}

// QuarantineDirs lists the directories that hold a node's corrupt files.
func QuarantineDirs(t *testing.T, n *harness.Node) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(n.Dir, "corrupt-*"))
	harness.Must(t, err)
	return names
}

// spoilLog corrupts the log of a member in the middle: it joins again by itself.
func (a *Fixture) spoilLog(n *harness.Node, spoil func(t *testing.T, name string)) {
	n.Kill()
	if log := Files(a.T, n, ".wal"); len(log) > 0 {
		spoil(a.T, log[0])
	}
	a.Must(n.Run(), "start node %d with a corrupt log", n.ID)
	a.WaitHealthy()
	for _, aside := range QuarantineDirs(a.T, n) { // an existing quarantine directory prevents the next automatic rejoin
		a.Must(os.RemoveAll(aside), "remove what node %d has set aside", n.ID)
	}
}

// truncateLog cuts a log file in the middle of what it holds.
func truncateLog(t *testing.T, name string) {
	t.Helper()
	b, err := os.ReadFile(name)
	harness.Must(t, err)
	harness.Must(t, os.Truncate(name, int64(len(bytes.TrimRight(b, "\x00"))/2)))
}

// withBadDisk returns the only node whose segments are damaged. Damage may stay unnoticed for long, so on
// changing nodes it would add up to the loss of all copies.
func (a *Fixture) withBadDisk() *harness.Node {
	if a.badDisk == nil || a.badDisk.Removed {
		a.badDisk = a.target()
	}
	return a.badDisk
}

// spoilSegments damages all segments that a member has.
func (a *Fixture) spoilSegments(n *harness.Node, spoil func(name string) error) {
	segments := Files(a.T, n, ".seg")
	if len(segments) == 0 {
		a.T.Errorf("node %d has no segment to damage", n.ID)
	}

	for _, name := range segments {
		if err := spoil(name); !errors.Is(err, fs.ErrNotExist) { // a running node deletes some
			a.Must(err, "damage %s", name)
		}
	}

	a.T.Logf("node %d: %d segments are damaged", n.ID, len(segments))
	a.readFromStart()
}

// whileStopped is spoilSegments on a node that is killed before and started afterwards.
func (a *Fixture) whileStopped(n *harness.Node, spoil func(name string) error) {
	n.Kill()
	a.spoilSegments(n, spoil)
	a.Must(n.Run(), "start node %d with damaged segments", n.ID)
}

// flipAnywhere changes one bit of a file in place.
func (a *Fixture) flipAnywhere(name string) error {
	b, err := os.ReadFile(name)
	if err != nil || len(b) == 0 {
		return err
	}
	return FlipAt(name, int64(a.Rand.IntN(len(b))))
}

func FlipAt(name string, at int64) error {
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	b := make([]byte, 1)
	if _, err = f.ReadAt(b, at); err == nil {
		b[0] ^= 1 << 3
		_, err = f.WriteAt(b, at)
	}
	return errors.Join(err, f.Close())
}

func Halve(name string) error {
	st, err := os.Stat(name)
	if err != nil {
		return err
	}
	return os.Truncate(name, st.Size()/2)
}

// Neither is the node that is neither of two.
func (a *Fixture) Neither(x, y *harness.Node) *harness.Node {
	i := slices.IndexFunc(a.Cluster.Nodes, func(n *harness.Node) bool { return n != x && n != y && !n.Removed })
	return a.Cluster.Nodes[i]
}
