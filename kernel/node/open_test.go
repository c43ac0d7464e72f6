package node

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc/cluster"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/storage/statefile"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestRejoinInterrupted: whatever step of setting the corrupt data aside is the last one
// that is done, the next start finishes it, and nothing of them is lost.
func TestRejoinInterrupted(t *testing.T) {
	for step := 0; ; step++ {
		disk := vfstest.NewMem()
		r, fresh := member(t, disk)
		broken := vfstest.NewFault(disk, vfstest.Rule{After: step, Err: errors.New("interrupted")})
		interrupted := r.Complete(broken, "", fresh) != nil
		n := &Node{cfg: Config{Cluster: Cluster{Listen: "127.0.0.1:0", Rejoin: true}}, log: zerolog.Nop()}
		var err error
		if n.Identity, err = datadir.LoadIdentity(disk, "", "2", false); err == nil {
			err = n.resumeRejoin(disk, "")
		}
		if err != nil {
			t.Fatalf("step %d: %v", step, err)
		}
		if n.rejoin != nil {
			if n.Identity.Raft != r.Raft || n.Identity.Cluster != "" {
				t.Fatalf("step %d: it asks as %+v", step, n.Identity)
			}
			if err := n.rejoin.Complete(disk, "", fresh); err != nil {
				t.Fatalf("step %d: %v", step, err)
			}
		}

		if now, err := datadir.LoadIdentity(disk, "", "2", false); err != nil || now.Raft != r.Raft || now.Used {
			t.Fatalf("step %d: %+v, %v", step, now, err)
		}

		if err := datadir.Unused(disk, ""); err != nil {
			t.Fatalf("step %d: %v", step, err)
		}
		for _, name := range []string{
			"wal/1.wal", "wal/2.wal", "catalog/1.ckpt", "group-1/checkpoints/1.ckpt",
			"group-1/segments/1.seg", datadir.RejoinName,
		} {
			if _, err := disk.Size(filepath.Join(r.Aside, name)); err != nil {
				t.Errorf("step %d: %v", step, err)
			}
		}

		if was, err := datadir.LoadIdentity(disk, r.Aside, "2", false); err != nil || was.Raft != r.Former.Raft {
			t.Errorf("step %d: aside is %+v, %v", step, was, err)
		}

		if !interrupted {
			return
		}
	}
}

// TestRejoinTurnedOff: a rejoin that was planned is not gone on with when the operator
// wants to look first, nor on a directory that has become another one since.
func TestRejoinTurnedOff(t *testing.T) {
	disk := vfstest.NewMem()
	member(t, disk)
	resume := func(auto bool) *Node {
		t.Helper()
		n := &Node{cfg: Config{Cluster: Cluster{Listen: "127.0.0.1:0", Rejoin: auto}}, log: zerolog.Nop()}
		var err error
		if n.Identity, err = datadir.LoadIdentity(disk, "", "2", false); err == nil {
			err = n.resumeRejoin(disk, "")
		}
		if err != nil {
			t.Fatal(err)
		}
		return n
	}

	if n := resume(false); n.rejoin != nil || n.Identity.Raft != "2-old" {
		t.Errorf("%+v", n.Identity)
	}
	if n := resume(true); n.rejoin == nil {
		t.Error("it does not go on")
	}

	alone, err := datadir.LoadIdentity(disk, "", "2", false)
	if err != nil {
		t.Fatal(err)
	}
	alone.Incarnation, alone.Cluster = "alone", "another" // as recover --force-new-cluster does
	if err := datadir.WriteIdentity(disk, "", alone); err != nil {
		t.Fatal(err)
	}

	if n := resume(true); n.rejoin != nil || n.Identity.Incarnation != "alone" {
		t.Errorf("%+v", n.Identity)
	}
	if r, err := datadir.ReadRejoin(disk, ""); r != nil || err != nil {
		t.Errorf("the file of the node that was is still there: %+v, %v", r, err)
	}
}

// member makes the directory of a member whose data is corrupt, and of which the rejoin
// has been planned.
func member(t *testing.T, fsys vfs.FS) (r *datadir.Rejoin, fresh datadir.Identity) {
	t.Helper()
	old := datadir.Identity{
		ClusterVersion: version.Latest,
		Release:        version.Latest.Release(),
		Node:           "2",
		Raft:           "2-old",
		Incarnation:    "old",
		Cluster:        "c",
		Secret:         []byte("s"),
		Used:           true,
	}

	if err := datadir.WriteIdentity(fsys, "", old); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{
		"wal/1.wal", "wal/2.wal", "catalog/1.ckpt", "group-1/checkpoints/1.ckpt", "group-1/segments/1.seg",
	} {
		if err := fsys.MkdirAll(filepath.Dir(name)); err != nil {
			t.Fatal(err)
		}
		if err := vfs.ReplaceFile(fsys, name, []byte(name)); err != nil {
			t.Fatal(err)
		}
	}

	r = &datadir.Rejoin{
		Raft:        "2-new",
		Incarnation: "new",
		Aside:       datadir.AsidePrefix + "1",
		Found:       "rot",
		Former:      cluster.Former{Raft: old.Raft, Incarnation: old.Incarnation, Cluster: old.Cluster},
	}

	if err := statefile.Write(fsys, datadir.RejoinName, r); err != nil {
		t.Fatal(err)
	}
	return r, datadir.Identity{
		ClusterVersion: version.Latest,
		Release:        version.Latest.Release(),
		Node:           "2",
		Raft:           r.Raft,
		Incarnation:    r.Incarnation,
		Cluster:        "c",
		Secret:         []byte("s"),
	}
}
