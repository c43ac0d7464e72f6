//go:build unported

package broker

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
)

// reappoint gives the only node a new coordinator epoch, as if it had left and returned.
func reappoint(t *testing.T, b *Broker, p kernel.Protocol, packetID uint64) FencingToken {
	t.Helper()
	b.coordinatorSets.mu.Lock()
	defer b.coordinatorSets.mu.Unlock()
	next := CoordinatorEpoch{b.node.ID(), packetID}
	must(t, b.saveCoordinators(soon(t), p, appendTenures(nil, packetID, []CoordinatorEpoch{next})))
	of := b.coordinatorSets.get(p)
	of.loaded, of.last, of.list = true, packetID, []CoordinatorEpoch{next}
	return FencingToken{p, next}
}

// TestGroupMetadata checks that group metadata survives coordinator changes and failover
// until the group or tenant is deleted, and that writes from an earlier epoch are fenced.
func TestGroupMetadata(t *testing.T) {
	n, b := serveNode(t)
	alone := FencingToken{"kafka", CoordinatorEpoch{Node: n.ID()}}
	read := func(by FencingToken, want string) {
		t.Helper()
		value, err := b.GroupMetadata(soon(t), by, "/", "g")
		if err != nil || string(value) != want || (value == nil) != (want == "") {
			t.Errorf("%q %v, want %q", value, err, want)
		}
	}
	read(alone, "")
	must(t, b.PutGroupMetadata(soon(t), alone, "/", "g", []byte("first")))
	read(alone, "first")
	b = serveAgain(t, n)
	read(alone, "first")
	later := reappoint(t, b, "kafka", 5)
	read(later, "first")
	must(t, b.PutGroupMetadata(soon(t), later, "/", "g", []byte("second")))
	for _, by := range []FencingToken{alone, {"kafka", CoordinatorEpoch{n.ID(), 4}}, {"kafka", CoordinatorEpoch{"other", 5}}} {
		wantCode(t, b.PutGroupMetadata(soon(t), by, "/", "g", []byte("late")), kernel.CodeFenced)
		wantCode(t, b.PutGroupMetadata(soon(t), by, "/", "g", nil), kernel.CodeFenced)
		if _, err := b.GroupMetadata(soon(t), by, "/", "g"); kernel.CodeOf(err) != kernel.CodeFenced {
			t.Error(err)
		}
	}
	read(later, "second")
	for group, code := range map[string]kernel.Code{"": kernel.CodeInvalidName, "a\x00b": kernel.CodeInvalidName} {
		wantCode(t, b.PutGroupMetadata(soon(t), later, "/", group, nil), code)
	}
	wantCode(t, b.PutGroupMetadata(soon(t), later, "nowhere", "g", nil), kernel.CodeNotFound)
	wantCode(t, b.PutGroupMetadata(soon(t), later, "/", "g", make([]byte, maxGroupMetadata+1)), kernel.CodeTooLarge)
	must(t, b.PutGroupMetadata(soon(t), later, "/", "large", make([]byte, maxGroupMetadata)))
	must(t, b.PutGroupMetadata(soon(t), FencingToken{"other", CoordinatorEpoch{Node: n.ID()}}, "/", "not kafka's", []byte("x")))
	names, err := b.StoredGroups(soon(t), later, "/")
	if must(t, err); !slices.Equal(names, []string{"g", "large"}) {
		t.Error(names)
	}
	must(t, b.PutGroupMetadata(soon(t), later, "/", "g", nil))
	read(later, "")
	must(t, b.durable.Put(soon(t), []placement.KV{{Key: groupMetadataKey(later, "/", "g"), Value: []byte{9}}}))
	_, err = b.GroupMetadata(soon(t), later, "/", "g")
	wantCode(t, err, kernel.CodeCorrupt)
}

// TestStaleCoordinatorCannotWriteAfterHandover checks that group metadata and offsets do
// not change after a new coordinator has read them, although the old coordinator keeps
// writing.
func TestStaleCoordinatorCannotWriteAfterHandover(t *testing.T) {
	_, b := serveNode(t)
	c := connect(t, b)
	c.about.Protocol = "kafka"
	by := reappoint(t, b, "kafka", 1)
	var topic kernel.TopicID
	ctx, stop := context.WithCancel(soon(t))
	defer stop()
	var work sync.WaitGroup
	offset := func() int64 {
		list, err := c.Offsets("g")
		if must(t, err); len(list) == 0 {
			return -1
		}
		return list[0].Offset
	}
	for round := uint64(2); round < 30; round++ {
		before := by
		for i := range 4 {
			work.Go(func() {
				for n := 0; ctx.Err() == nil; n++ {
					err := b.PutGroupMetadata(ctx, before, "/", "g", fmt.Appendf(nil, "%d %d %d", before.Number, i, n))
					if err == nil {
						err = c.CommitOffsetsBy(ctx, before.CoordinatorEpoch, "g", []OffsetCommit{{Topic: topic, Offset: int64(1000*round) + int64(n)}})
					}
					if kernel.CodeOf(err) == kernel.CodeFenced {
						return
					}
					if err != nil && ctx.Err() == nil {
						t.Error(err)
						return
					}
				}
			})
		}
		by = reappoint(t, b, "kafka", round)
		first, err := b.GroupMetadata(ctx, by, "/", "g")
		must(t, err)
		at := offset()
		work.Wait()
		last, err := b.GroupMetadata(ctx, by, "/", "g")
		if must(t, err); !bytes.Equal(first, last) || offset() != at {
			t.Fatalf("round %d: %q and %d were read, and now there is %q and %d", round, first, at, last, offset())
		}
	}
}

// TestClosedBrokerRejectsGroupMetadata checks that a closed broker stores no group
// metadata, since its successor assigns the coordinators.
func TestClosedBrokerRejectsGroupMetadata(t *testing.T) {
	n, b := serveNode(t)
	by := reappoint(t, b, "kafka", 1)
	must(t, b.PutGroupMetadata(soon(t), by, "/", "g", []byte("x")))
	serveAgain(t, n)
	wantCode(t, b.PutGroupMetadata(soon(t), by, "/", "g", []byte("late")), kernel.CodeUnavailable)
	_, err := b.durable.BeginPut(b.lead.Data+1, []placement.KV{{Key: []byte("x")}})
	wantCode(t, err, kernel.CodeUnavailable)
}
