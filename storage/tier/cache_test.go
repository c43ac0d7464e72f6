package tier

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/objectstore/objectstoretest"
)

type fixture struct {
	store   *objectstoretest.Memory
	bucket  *Bucket
	manager *Manager
	meta    log.SegmentMeta
	data    []byte
	gets    atomic.Int64
}

// newFixture stores one object of random bytes.
func newFixture(t *testing.T, size, cacheBytes int64) *fixture {
	f := &fixture{store: objectstoretest.NewMemory(), meta: log.SegmentMeta{ID: 7, Size: size}, data: make([]byte, size)}
	f.bucket = NewBucket(Config{Settings: Settings{CacheBytes: cacheBytes}, Store: f.store, Cluster: "c"})
	t.Cleanup(f.bucket.Close)
	f.manager = f.bucket.NewManager(1, nil)

	_, _ = rand.NewChaCha8([32]byte{}).Read(f.data) // never fails
	if err := objectstore.PutBytes(t.Context(), f.store, f.manager.Key(f.meta), f.data); err != nil {
		t.Fatal(err)
	}
	f.store.SetFault(func(objectstoretest.Op, string) error {
		f.gets.Add(1)
		return nil
	})
	return f
}

// read waits for a range and compares it with the object.
func (f *fixture) read(t *testing.T, pos, n int64) {
	buf := make([]byte, n)
	for pending := f.manager.Read(f.meta, buf, pos); pending != nil; pending = f.manager.Read(f.meta, buf, pos) {
		<-pending.Ready
	}
	if !bytes.Equal(buf, f.data[pos:pos+n]) {
		t.Errorf("the %d bytes at %d differ from the object", n, pos)
	}
}

func TestConcurrentReadersProgressWithinTheCacheLimit(t *testing.T) {
	const size, limit, readers = 16<<20 + 5, 2 << 20, 16
	f := newFixture(t, size, limit)

	var all sync.WaitGroup
	for i := range int64(readers) {
		all.Go(func() {
			for pos := i << 20; pos < (i+1)<<20; pos += 100_000 {
				f.manager.ReadAhead(f.meta, pos, 1<<20)
				f.read(t, pos, min(100_000, size-pos))
				if got := f.bucket.CacheBytes(); got > limit {
					t.Errorf("the cache has %d bytes, want at most %d", got, limit)
				}
			}
		})
	}
	all.Wait()
}

func TestRangeLargerThanTheCacheIsRead(t *testing.T) {
	newFixture(t, 4<<20, 1<<20).read(t, 3, 3<<20)
}

func TestReadAheadLoadsEachByteOnceInLargeRequests(t *testing.T) {
	f := newFixture(t, 8<<20, 0)
	f.manager.ReadAhead(f.meta, 0, 8<<20)
	for pos := int64(0); pos < 8<<20; pos += 1 << 16 {
		f.read(t, pos, 1<<16)
	}
	if got := f.gets.Load(); got != 4 {
		t.Errorf("%d requests, want 4", got)
	}
}

func TestOutageIsNotDamage(t *testing.T) {
	f := newFixture(t, 1<<20, 0)
	f.store.SetUnavailable(true)
	err := log.Await(context.Background(), func() error { return f.manager.Read(f.meta, make([]byte, 1), 0) })
	if !errors.Is(err, log.ErrMissing) || errors.Is(err, log.ErrCorrupt) ||
		f.bucket.Outage() == nil || f.manager.isDamaged(f.meta.ID) {
		t.Errorf("the read gives %v and the outage is %v; want a pending read, an outage and no damage", err, f.bucket.Outage())
	}

	f.store.SetUnavailable(false)
	f.read(t, 0, 1)
	if err := f.bucket.Outage(); err != nil {
		t.Errorf("the outage is %v after a read, want none", err)
	}
}

// synctest fails a test that leaves a blocked goroutine behind.
func TestFailedLoadLeavesNoGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 1<<20, 1<<20)
		f.store.SetFault(func(objectstoretest.Op, string) error { return errors.New("outage") })
		<-f.manager.Read(f.meta, make([]byte, 1), 0).Ready
	})
}
