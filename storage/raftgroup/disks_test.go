package raftgroup

import (
	"errors"
	"maps"
	"math/rand"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"github.com/trivium-mq/trivium/storage/wal"
)

var errPower = errors.New("power lost")

// disks holds the disks of a cluster whose syncs can be delayed and failed. It must be used in a
// synctest bubble.
type disks struct {
	beforeSync func() // called before each sync of a log; may be nil

	mu sync.Mutex
	of map[string]*disk
}

type disk struct {
	mem   *vfstest.MemFS
	fault *vfstest.Fault // its rules also apply to syncs that are being held
	held  chan struct{}  // syncs wait until it is closed; may be nil
}

// attach makes mem the disk of a node. It is a nodeOptions.disk.
func (d *disks) attach(id string, mem vfs.FS) vfs.FS {
	one := &disk{mem: mem.(*vfstest.MemFS), fault: vfstest.NewFault(mem)}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.of == nil {
		d.of = map[string]*disk{}
	}
	d.of[id] = one

	return vfstest.NewFault(one.fault, vfstest.Rule{
		Op:   vfstest.OpSync,
		Name: "*.wal",
		Before: func(vfstest.Op, string) {
			d.mu.Lock()
			held := one.held
			d.mu.Unlock()
			if held != nil {
				<-held
			}
			if d.beforeSync != nil {
				d.beforeSync()
			}
		},
	})
}

func (d *disks) disk(id string) *disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.of[id]
}

// hold makes a node's syncs wait until release is called.
func (d *disks) hold(n *node) (release func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	held := make(chan struct{})
	d.of[n.id].held = held
	return sync.OnceFunc(func() { close(held) })
}

// cutPower fails all further syncs of a node, and returns the disk for its restart. rng selects the
// unsynced writes that survive; with nil, none does.
func (d *disks) cutPower(n *node, rng *rand.Rand) vfs.FS {
	synctest.Wait()
	old := d.disk(n.id)
	old.fault.Add(vfstest.Rule{Op: vfstest.OpSync, Err: errPower})
	return d.attach(n.id, old.mem.CrashClone(rng))
}

// copies returns how many nodes would have an entry after a power loss of all. Its term must not be 0.
func (d *disks) copies(t *testing.T, index, term uint64) (count int) {
	d.mu.Lock()
	ids := slices.Sorted(maps.Keys(d.of))
	d.mu.Unlock()

	for _, id := range ids {
		log, err := wal.Open(d.disk(id).mem.CrashClone(nil), id+"/wal", wal.Options{FileSize: smallFile, NoPrecreate: true})
		if err != nil {
			t.Errorf("open a crash copy of %s: %v", id, err)
			continue
		}

		if got, _ := log.Group(7).Term(index); got == term {
			count++
		}
		if err := log.Close(); err != nil {
			t.Error(err)
		}
	}
	return count
}

// smallFile is a size of log files that makes crash copies cheap.
const smallFile = 32 << 10

// plainTransport has no pipelines, like the transport to a follower that is catching up.
type plainTransport struct {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
	before func(raft.ServerID, *raft.AppendEntriesRequest) // may be nil
}

func withoutPipelines(t raft.Transport) raft.Transport {
	return &plainTransport{Transport: t, WithPreVote: t.(raft.WithPreVote), WithClose: t.(raft.WithClose)}
}

func (t *plainTransport) AppendEntries(
	id raft.ServerID,
	addr raft.ServerAddress,
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	if t.before != nil {
		t.before(id, req)
	}
	return t.Transport.AppendEntries(id, addr, req, resp)
}

func (*plainTransport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}
