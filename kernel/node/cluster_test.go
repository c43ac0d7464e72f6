package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/node/backup"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/objectstore/objectstoretest"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// testCluster is an in-process cluster. nodes[i] has the ID i+1 and is nil while it is stopped.
type testCluster struct {
	t        *testing.T
	settings Cluster
	configs  []Config
	nodes    []*Node
}

// startCluster starts nodes one after another.
func startCluster(t *testing.T, nodes int, settings Cluster) *testCluster {
	slow.Skip(t)
	c := &testCluster{t: t, settings: settings}
	for range nodes {
		c.add()
	}
	return c
}

func testConfig(t *testing.T, id, dir string) Config {
	log := zerolog.Nop()
	if os.Getenv("CLUSTER_TEST_LOG") != "" {
		log = zerolog.New(zerolog.ConsoleWriter{Out: os.Stderr, NoColor: true, TimeFormat: "05.000"}).With().
			Timestamp().Str("self", id).Logger()
	}
	return Config{
		DataDir:       dir,
		NodeID:        id,
		Logger:        log,
		Discards:      kernel.NewDiscards(log),
		OnFailure:     func(error) {},
		OnLead:        func(uint32, *store.Replica, uint64) {},
		OnYield:       func(context.Context, uint32) func() { return func() {} },
		OnKV:          func(uint32, uint64, []kernel.KV) {},
		OnDeadLetters: func(uint32, *store.DeadLetterBatch) { t.Error("unexpected dead letters") },
	}
}

// openNode opens a node with an in-memory KV store and waits until it has joined.
func openNode(t *testing.T, cfg Config) *Node {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var err error
	if cfg.KV, err = kv.OpenMemory(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cfg.KV.Close() })
	n, err := Open(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	n.Start()
	select {
	case <-n.Joined():
	case <-ctx.Done():
		t.Fatalf("node %s did not join: %+v", cfg.NodeID, n.Cluster.Status())
	}
	return n
}

func (c *testCluster) add() {
	cfg := testConfig(c.t, strconv.Itoa(len(c.nodes)+1), c.t.TempDir())
	cfg.Cluster = c.settings
	cfg.ObjectStore = objectstoretest.NewMemory()
	cfg.Cluster.Listen, cfg.Cluster.Heartbeat = ports.Address(c.t), 500*time.Millisecond
	for _, other := range c.configs {
		cfg.Cluster.Join = append(cfg.Cluster.Join, other.Cluster.Listen)
	}
	c.configs, c.nodes = append(c.configs, cfg), append(c.nodes, openNode(c.t, cfg))
}

func (c *testCluster) stop(i int) {
	if err := c.nodes[i].Close(); err != nil {
		c.t.Error(err)
	}
	c.nodes[i] = nil
}

func (c *testCluster) running() []*Node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *Node) bool { return n == nil })
}

// awaitBalanced waits until the running nodes store exactly the replicas assigned to them,
// three per group and evenly spread, and all know each group's preferred leader as its leader.
func (c *testCluster) awaitBalanced(groups int) {
	c.t.Helper()
	wait.NoError(c.t, "the cluster settles", func() error {
		nodes := c.running()
		total := 0
		for _, n := range nodes {
			var assigned, open []uint32
			var err error
			n.Catalog.State().DataGroups(func(g *catalog.DataGroup) {
				if slices.Contains(g.Replicas, n.ID()) {
					assigned = append(assigned, g.ID)
				} else if _, serr := os.Stat(filepath.Join(n.cfg.DataDir, datadir.GroupDir(g.ID))); !errors.Is(serr,
					fs.ErrNotExist) {
					err = fmt.Errorf("node %s still has the directory of group %d", n.ID(), g.ID)
				}
				if leader, _ := n.Leader(g.ID); !g.Ready || len(g.Replicas) == 0 || leader != g.Replicas[0] {
					err = fmt.Errorf("node %s sees group %+v led by %q", n.ID(), g, leader)
				}
			})

			for _, r := range n.Replicas() {
				if servers := r.Store.Raft().Servers(); len(servers) != min(3, len(nodes)) {
					err = fmt.Errorf("group %d has the members %v", r.ID, servers)
				}
				open = append(open, r.ID)
			}

			if fair := min(3, len(nodes)) * groups / len(nodes); !slices.Equal(open, assigned) ||
				len(open) < fair || len(open) > fair+1 {
				err = fmt.Errorf("node %s has the replicas %v and is assigned %v, want about %d", n.ID(), open, assigned, fair)
			}

			total += len(open)
			if err != nil {
				return err
			}
		}

		if want := min(3, len(nodes)) * groups; total != want {
			return fmt.Errorf("the cluster has %d replicas, want %d", total, want)
		}
		return nil
	})
}

// put writes a key to the groups 1 to groups.
func put(t *testing.T, nodes []*Node, groups uint32, key string) {
	t.Helper()
	for id := uint32(1); id <= groups; id++ {
		wait.NoError(t, "the cluster settles", func() error {
			for _, n := range nodes {
				if replica, ok := n.Replica(id); ok &&
					replica.Put(t.Context(), []kernel.KV{{Key: []byte(key), Value: fmt.Append(nil, id)}}) == nil {
					return nil
				}
			}
			return fmt.Errorf("no node accepts a write to group %d", id)
		})
	}
}

// wantKey waits until all replicas of the groups 1 to groups have what put wrote.
func wantKey(t *testing.T, nodes []*Node, groups uint32, key string) {
	t.Helper()
	for _, n := range nodes {
		for _, r := range n.Replicas() {
			wait.NoError(t, "the cluster settles", func() error {
				if value, err := r.Store.Get([]byte(key)); r.ID <= groups && string(value) != fmt.Sprint(r.ID) {
					return fmt.Errorf("key %s in group %d on node %s = %q, %v; want the group's ID",
						key, r.ID, n.ID(), value, err)
				}
				return nil
			})
		}
	}
}

// TestJoinCreatesGroup checks that a node has joined only when it leads a ready group.
func TestJoinCreatesGroup(t *testing.T) {
	c := startCluster(t, 1, Cluster{})
	for id := uint32(2); id <= 3; id++ {
		begun := time.Now()
		c.add()
		t.Logf("node %d joined in %v", id, time.Since(begun))
		n := c.nodes[id-1]
		g, _ := n.Catalog.State().DataGroup(id)
		if leader, _ := n.Leader(id); leader != n.ID() || !g.Ready || len(n.Replicas()) != int(id) {
			t.Errorf("node %d has %d replicas, and its group %+v is led by %q; want all replicas and a ready group led by it",
				id, len(n.Replicas()), g, leader)
		}
	}
}

// TestGrowAndShrink checks that replicas move with their data when nodes join and leave.
func TestGrowAndShrink(t *testing.T) {
	c := startCluster(t, 3, Cluster{})
	put(t, c.nodes, 3, "before")
	for range 3 {
		c.add()
	}
	c.awaitBalanced(6)
	wantKey(t, c.nodes, 3, "before")
	if s := c.nodes[5].Cluster.Status(); len(s.Groups[0].Voters) != 5 || len(s.Groups[0].Learners) != 1 {
		t.Errorf("catalog = %+v, want five voters and a learner", s.Groups[0])
	}

	put(t, c.nodes, 6, "after")
	for _, i := range []int{0, 3, 4} { // the remaining nodes get back replicas that they have deleted
		if pending, err := c.nodes[5].Cluster.Remove(t.Context(), strconv.Itoa(i+1), false, nil); pending != nil {
			t.Fatalf("the removal of node %d has stalled: %+v", i+1, pending)
		} else if err != nil {
			t.Fatal(err)
		}
		c.stop(i)
	}

	c.awaitBalanced(6)
	wantKey(t, c.running(), 3, "before")
	wantKey(t, c.running(), 6, "after")
}

// TestLostNodeIsReplaced checks that the replicas and the catalog vote of an unreachable node
// move, and that it is accepted when it returns and after it has deleted replicas.
func TestLostNodeIsReplaced(t *testing.T) {
	c := startCluster(t, 4, Cluster{ReplaceAfter: 2 * time.Second})
	c.awaitBalanced(4)
	put(t, c.nodes, 4, "before")
	c.stop(0)
	c.awaitBalanced(4)
	wantKey(t, c.running(), 4, "before")
	wait.NoError(t, "the cluster settles", func() error {
		if g := c.nodes[1].Cluster.Status().Groups[0]; !slices.Equal(g.Voters, []string{"2", "3", "4"}) {
			return fmt.Errorf("catalog voters = %v, want the running nodes", g.Voters)
		}
		return nil
	})

	put(t, c.running(), 4, "after")
	c.nodes[0] = openNode(t, c.configs[0])
	c.awaitBalanced(4)

	for i := range c.nodes { // each restart is checked for a rollback
		c.stop(i)
		c.nodes[i] = openNode(t, c.configs[i])
	}

	c.awaitBalanced(4)
	wantKey(t, c.nodes, 4, "after")
	for _, n := range c.nodes {
		if err := n.Failed(); err != nil {
			t.Error(err)
		}
	}
}

// TestMoveAndRebalance checks that a moved leader stays until Rebalance.
func TestMoveAndRebalance(t *testing.T) {
	c := startCluster(t, 3, Cluster{})
	n := c.nodes[2]
	for group := range uint32(4) {
		wait.NoError(t, "the cluster settles", func() error { return n.Cluster.Move(t.Context(), group, "2") })
	}
	c.awaitBalanced(3)

	for _, g := range n.Cluster.Status().Groups {
		if g.Leader != "2" {
			t.Errorf("after Move, group %d is led by %q, want node 2", g.Group, g.Leader)
		}
	}

	if err := n.Cluster.Rebalance(t.Context()); err != nil {
		t.Fatal(err)
	}
	wait.NoError(t, "the cluster settles", func() error {
		leaders := map[string]bool{}
		for _, g := range n.Cluster.Status().Groups[1:] {
			leaders[g.Leader] = true
		}
		if len(leaders) != 3 || leaders[""] {
			return fmt.Errorf("leaders after Rebalance = %v, want three nodes", leaders)
		}
		return nil
	})
}

// TestBackupFetchesOtherGroups checks that a backup has the groups that its node lacks, and
// that a new cluster forced from such a node restarts them empty only with consent.
func TestBackupFetchesOtherGroups(t *testing.T) {
	c := startCluster(t, 4, Cluster{})
	c.awaitBalanced(4)
	put(t, c.nodes, 4, "key")
	wantKey(t, c.nodes, 4, "key")

	to, restored := filepath.Join(t.TempDir(), "backup"), t.TempDir()
	if _, err := c.nodes[0].Backup(t.Context(), backup.Request{Dir: to}); err != nil {
		t.Fatal(err)
	}
	if _, _, err := backup.Restore(t.Context(), backup.FromPath(vfs.OS(), to),
		backup.Target{FS: vfs.OS(), Dir: restored, NodeID: "9"}); err != nil {
		t.Fatal(err)
	}

	alone := []*Node{openNode(t, testConfig(t, "9", restored))}
	put(t, alone, 4, "new")
	wantKey(t, alone, 4, "key")

	var archive bytes.Buffer
	for _, request := range []backup.Request{{Archive: &archive}, {Bucket: true}, {Bucket: true}} {
		if _, err := c.nodes[0].Backup(t.Context(), request); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := backup.VerifyArchive(&archive); err != nil {
		t.Error(err)
	}
	if _, damaged, err := backup.Verify(t.Context(),
		backup.FromBucket(c.configs[0].ObjectStore, backup.Latest), nil); err != nil || len(damaged) > 0 {
		t.Errorf("Verify of the second backup to the bucket = %q, %v; want no damage", damaged, err)
	}

	var kept []uint32
	for _, r := range c.nodes[0].Replicas() {
		kept = append(kept, r.ID)
	}
	for i := range c.nodes {
		c.stop(i)
	}
	dir := c.configs[0].DataDir

	if _, err := datadir.ForceNewCluster(vfs.OS(), dir, false, time.Now()); !errors.Is(err, datadir.ErrIncomplete) {
		t.Fatalf("ForceNewCluster without a replica of every group = %v, want ErrIncomplete", err)
	}
	if c, err := datadir.ForceNewCluster(vfs.OS(), dir, true, time.Now()); err != nil || len(c.Lacks) != 1 {
		t.Fatalf("ForceNewCluster = %+v, %v; want one missing group", c, err)
	}

	alone[0] = openNode(t, testConfig(t, "1", dir))
	put(t, alone, 4, "new")
	for _, r := range alone[0].Replicas() {
		if value, _ := r.Store.Get([]byte("key")); (value != nil) != slices.Contains(kept, r.ID) {
			t.Errorf("key in group %d = %q, want it exactly in the groups %v", r.ID, value, kept)
		}
	}
}
