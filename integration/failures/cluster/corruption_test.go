package cluster

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// bulkSize is the size of a record of bulk, in bytes.
const bulkSize = 256 << 10

// bulk makes record n of a topic with much data.
func bulk(n int) []byte {
	b := make([]byte, bulkSize)
	rng := rand.New(rand.NewPCG(uint64(n), 9))
	for i := 0; i < len(b); i += 8 {
		binary.LittleEndian.PutUint64(b[i:], rng.Uint64())
	}
	return b
}

// produceBulk appends the records from to to of the topic bulk.
func produceBulk(t *testing.T, nodes []*harness.Node, from, to int) {
	t.Helper()
	c, err := kafkaClient(nodes, kgo.DefaultProduceTopic("bulk"),
		kgo.AllowAutoTopicCreation(), kgo.ProducerBatchCompression(kgo.NoCompression()))
	harness.Must(t, err)
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for n := from; n < to; n++ {
		c.Produce(ctx, &kgo.Record{Value: bulk(n)}, func(_ *kgo.Record, err error) {
			if err != nil {
				t.Errorf("record %d: %v", n, err)
			}
		})
	}
	harness.Must(t, c.Flush(ctx))
}

// readBulk reads the topic through a node, and compares every byte.
func readBulk(t *testing.T, n *harness.Node, want int) {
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
		if b != string(bulk(i)) {
			t.Errorf("record %d differs", i)
			return
		}
	}
}

// newBulkCluster returns an idle cluster with records in the bulk topic. A few hundred
// are enough to create segments.
func newBulkCluster(t *testing.T, records int) *testCluster {
	t.Helper()
	requireNemeses(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	produceBulk(t, a.c.Nodes, 0, records)
	return a
}

// files lists a node's files with the given extension, recursively.
func files(t *testing.T, n *harness.Node, ending string) (names []string) {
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

// serveFrom transfers leadership to n. It retries because a node does not vote right
// after starting, and is refused as a leader while it repairs a segment.
func (a *testCluster) serveFrom(n *harness.Node) {
	a.t.Helper()
	var refusal error
	for until := time.Now().Add(recoveryTimeout); ; {
		leader := a.leader()
		if leader == n {
			return
		}
		if time.Now().After(until) {
			a.t.Errorf("leader = %d, want %d; the last transfer returned %v", leader.ID, n.ID, refusal)
			return
		}

		refusal = n.Lead()
		_, _ = a.c.NextLeader(leader, 3*time.Second) // else once more
	}
}

// flip changes one bit in the middle of what a file holds.
func flip(t *testing.T, name string) {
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

// testCorruptFiles corrupts a follower's files with do, restarts it as leader and
// verifies all records.
func testCorruptFiles(t *testing.T, ending string, do func(name string)) {
	t.Helper()
	const records = 700
	a := newBulkCluster(t, records)
	n := a.follower()
	wait.Above(t, "there is a file "+ending, 0, func() int { return len(files(t, n, ending)) })

	n.Kill()
	for _, name := range files(t, n, ending) {
		do(name)
	}
	a.must(n.Run(), "start with corrupt files")
	a.waitHealthy()
	a.serveFrom(n)
	readBulk(t, n, records)
	if err := a.c.SameChecksums(recoveryTimeout); err != nil {
		t.Error(err)
	}
}

// A node repairs corrupt segments from its peers and never serves corrupt records.
func TestBitFlipInSegments(t *testing.T) {
	testCorruptFiles(t, ".seg", func(name string) { flip(t, name) })
}

// TestTruncatedSegments: the segments of one node are half as long.
func TestTruncatedSegments(t *testing.T) {
	testCorruptFiles(t, ".seg", func(name string) { harness.Must(t, halve(name)) })
}

// A node with corrupt checkpoints rejoins automatically, and no queue is lost.
func TestCorruptCheckpoints(t *testing.T) {
	const records = 700
	a := newBulkCluster(t, records)

	n := a.follower()
	wait.Above(t, "there is a checkpoint of the messages", 0, func() int { return len(checkpoints(t, n)) })
	n.Kill()
	for _, name := range files(t, n, ".ckpt") {
		flip(t, name)
	}
	a.must(n.Run(), "start with corrupt checkpoints")
	a.hasAll(n, records)
	if len(quarantineDirs(t, n)) == 0 && strings.Contains(n.Output(), "set a corrupt checkpoint aside") {
		t.Log("its log still began where no checkpoint is needed")
		return
	}
	a.rejoined(n, records)
}

// checkpoints lists the checkpoint files of a node's data group.
func checkpoints(t *testing.T, n *harness.Node) []string {
	t.Helper()
	return slices.DeleteFunc(files(t, n, ".ckpt"), func(name string) bool { return !strings.Contains(name, "group-") })
}

// A node with corruption in the middle of its WAL rejoins automatically and never leads
// with a gap.
func TestCorruptLog(t *testing.T) {
	const records = 100
	a := newBulkCluster(t, records)
	n := a.follower()
	n.Kill()
	flip(t, files(t, n, ".wal")[0])
	a.must(n.Run(), "start with a corrupt log")
	a.rejoined(n, records)
}

// rejoined checks that a node has recovered all records and quarantined its corrupt
// files.
func (a *testCluster) rejoined(n *harness.Node, records int) {
	a.t.Helper()
	a.hasAll(n, records)
	if aside := quarantineDirs(a.t, n); len(aside) != 1 || len(aside[0]) == 0 {
		a.t.Errorf("set aside: %v", aside)
	}
}

// hasAll checks that a node has all records again, as the others have, and can serve.
func (a *testCluster) hasAll(n *harness.Node, records int) {
	a.t.Helper()
	a.waitHealthy()
	a.serveFrom(n)
	for _, one := range a.c.Nodes {
		readBulk(a.t, one, records)
	}
	if err := a.c.SameChecksums(recoveryTimeout); err != nil {
		a.t.Error(err)
	}
}

// quarantineDirs lists the directories that hold a node's corrupt files.
func quarantineDirs(t *testing.T, n *harness.Node) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(n.Dir, "corrupt-*"))
	harness.Must(t, err)
	return names
}

// Each member in turn recovers from a corrupt WAL under load, without losing confirmed
// messages.
func TestCorruptMemberUnderLoad(t *testing.T) {
	requireNemeses(t)
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, 22)

	produceBulk(t, a.c.Nodes, 0, 60)
	for _, n := range slices.Clone(a.c.Nodes) {
		n.Kill()
		flip(t, files(t, n, ".wal")[0])
		a.must(n.Run(), "start node %d with a corrupt log", n.ID)
		a.waitHealthy()
		a.l.waitProgress(recoveryTimeout)
		if len(quarantineDirs(t, n)) != 1 {
			t.Errorf("node %d has set nothing aside", n.ID)
		}
	}

	readBulk(t, a.leader(), 60)
	a.verify()
}

// spoilLog corrupts the log of a member in the middle: it joins again by itself.
func (a *testCluster) spoilLog(n *harness.Node, spoil func(t *testing.T, name string)) {
	n.Kill()
	if log := files(a.t, n, ".wal"); len(log) > 0 {
		spoil(a.t, log[0])
	}
	a.must(n.Run(), "start node %d with a corrupt log", n.ID)
	a.waitHealthy()
	for _, aside := range quarantineDirs(a.t, n) { // an existing quarantine directory prevents the next automatic rejoin
		a.must(os.RemoveAll(aside), "remove what node %d has set aside", n.ID)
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
func (a *testCluster) withBadDisk() *harness.Node {
	if a.badDisk == nil || a.badDisk.Removed {
		a.badDisk = a.target()
	}
	return a.badDisk
}

// spoilSegments damages all segments that a member has.
func (a *testCluster) spoilSegments(n *harness.Node, spoil func(name string) error) {
	segments := files(a.t, n, ".seg")
	if len(segments) == 0 {
		a.t.Errorf("node %d has no segment to damage", n.ID)
	}

	for _, name := range segments {
		if err := spoil(name); !errors.Is(err, fs.ErrNotExist) { // a running node deletes some
			a.must(err, "damage %s", name)
		}
	}

	a.t.Logf("node %d: %d segments are damaged", n.ID, len(segments))
	a.readFromStart()
}

// whileStopped is spoilSegments on a node that is killed before and started afterwards.
func (a *testCluster) whileStopped(n *harness.Node, spoil func(name string) error) {
	n.Kill()
	a.spoilSegments(n, spoil)
	a.must(n.Run(), "start node %d with damaged segments", n.ID)
}

// flipAnywhere changes one bit of a file in place.
func (a *testCluster) flipAnywhere(name string) error {
	b, err := os.ReadFile(name)
	if err != nil || len(b) == 0 {
		return err
	}
	return flipAt(name, int64(a.rng.IntN(len(b))))
}

func flipAt(name string, at int64) error {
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

func halve(name string) error {
	st, err := os.Stat(name)
	if err != nil {
		return err
	}
	return os.Truncate(name, st.Size()/2)
}

// A corrupt member leaves its files untouched and waits until its peers have a quorum.
func TestCorruptMemberWaitsForQuorum(t *testing.T) {
	const records = 100
	a := newBulkCluster(t, records)

	n := a.follower()
	down := a.neither(n, a.leader())
	n.Kill()
	down.Kill()
	flip(t, files(t, n, ".wal")[0])
	ready := make(chan error, 1)
	go func() { ready <- n.Run() }()

	wait.For(t, "the node says that it waits", func() bool {
		log, err := os.ReadFile(n.Logs)
		return err == nil && strings.Contains(string(log), "failed to join the cluster")
	})

	a.hold(2 * time.Second)
	select {
	case err := <-ready:
		t.Errorf("node did not wait for a quorum: %v", err)
	default:
	}

	if len(quarantineDirs(t, n)) > 0 || len(files(t, n, ".wal")) == 0 {
		t.Error("node moved its files without a quorum")
	}

	a.must(down.Run(), "start the other one")
	a.must(<-ready, "start with a corrupt log")
	a.rejoined(n, records)
}

// A node with a wiped data directory cannot rejoin under its old ID.
func TestWipedNode(t *testing.T) {
	a := newBulkCluster(t, 20)
	n := a.follower()
	n.Kill()
	harness.Must(t, os.RemoveAll(n.Dir))
	harness.Must(t, os.Mkdir(n.Dir, 0o755))
	if err := n.Run(); err == nil || !strings.Contains(err.Error(), "is a member with another data directory") {
		t.Errorf("node %d, whose directory was empty, is not refused: %v", n.ID, err)
	}
	readBulk(t, a.leader(), 20)
}

// A copy of a data directory is refused while the original is running.
func TestClonedNode(t *testing.T) {
	a := newBulkCluster(t, 20)
	n := a.follower()
	code, err := n.Stop()
	if code != 0 || err != nil {
		t.Fatal(code, err)
	}

	twin := a.c.Duplicate(n)
	if out, err := exec.Command("cp", "-a", n.Dir+"/.", twin.Dir).CombinedOutput(); err != nil {
		t.Fatalf("copy: %v: %s", err, out)
	}
	a.must(n.Run(), "start the original")
	a.waitHealthy()

	if err := twin.Run(); err == nil || !strings.Contains(err.Error(), "a copied directory cannot be used for another node") {
		t.Errorf("a copy of the directory of node %d, which runs, is not refused: %v", n.ID, err)
	}

	a.waitHealthy()
	readBulk(t, n, 20)
}

// Peers detect and refuse a node whose disk was rolled back, so messages confirmed since
// then survive.
func TestOlderImage(t *testing.T) {
	a := newBulkCluster(t, 20)
	n := a.follower()
	if code, err := n.Stop(); code != 0 || err != nil {
		t.Fatal(code, err)
	}

	image := t.TempDir()
	if out, err := exec.Command("cp", "-a", n.Dir+"/.", image).CombinedOutput(); err != nil {
		t.Fatalf("copy: %v: %s", err, out)
	}
	a.must(n.Run(), "start")
	a.waitHealthy()
	leader := a.leader()
	third := a.neither(n, leader)
	third.Kill() // only the leader and n get the following records
	produceBulk(t, []*harness.Node{leader, n}, 20, 40)
	n.Kill()
	harness.Must(t, os.RemoveAll(n.Dir))
	if out, err := exec.Command("cp", "-a", image, n.Dir).CombinedOutput(); err != nil {
		t.Fatalf("copy: %v: %s", err, out)
	}
	_ = n.Run() // the rollback may be detected after startup

	wait.Contains(t, "rollback is detected", "it was rolled back", func() string {
		return n.Output()
	})
	n.ExpectExit()

	<-n.Ended()
	if code, _ := n.Stop(); code != 2 {
		t.Errorf("exit code = %d, want 2", code)
	}

	a.must(third.Run(), "start the one that was not there")
	readBulk(t, third, 40)
	n.Removed = true
	a.must(a.nodes()[0].RemoveNode(n), "remove the node that was set back")
	a.c.Add()
	a.waitHealthy()
	readBulk(t, a.leader(), 40)
}

// neither is the node that is neither of two.
func (a *testCluster) neither(x, y *harness.Node) *harness.Node {
	i := slices.IndexFunc(a.c.Nodes, func(n *harness.Node) bool { return n != x && n != y && !n.Removed })
	return a.c.Nodes[i]
}

// Replacing all three nodes in turn under load loses no messages.
func TestReplaceNode(t *testing.T) {
	requireNemeses(t)
	a := newLoadedCluster(t, harness.ClusterConfig{Nodes: 3}, 7)

	for _, lost := range slices.Clone(a.c.Nodes) {
		lost.Kill()
		lost.Removed = true
		a.l.waitProgress(recoveryTimeout)
		a.must(a.nodes()[0].RemoveNode(lost), "remove node %d", lost.ID)
		a.l.replace(lost, a.c.Add())
		a.waitHealthy()
		a.l.waitProgress(recoveryTimeout)
	}
	a.verify()
}
