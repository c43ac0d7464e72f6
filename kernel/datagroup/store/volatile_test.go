package store

import (
	"errors"
	"io/fs"
	"path"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

const (
	spillMemory = 128 << 10
	spillDir    = "/data/scratch"
)

// spilling is an in-memory group with spillMemory bytes of memory and a faulty disk.
type spilling struct {
	*Replica
	t     *testing.T
	fs    *vfstest.Fault
	alarm atomic.Bool
}

func newSpilling(t *testing.T) *spilling {
	t.Helper()
	s := &spilling{t: t, fs: vfstest.NewFault(vfstest.NewMem())}
	must(t, s.fs.MkdirAll(path.Dir(spillDir)))
	var err error
	s.Replica, err = OpenVolatile(Config{
		FS:     s.fs,
		Dir:    spillDir,
		Shards: 2,
		Logger: zerolog.Nop(),
		Limits: Limits{VolatileBytes: spillMemory, FlushBytes: 2 * spillMemory},
		OnDisk: func(low bool, _, _ int64) { s.alarm.Store(low) },
	})
	must(t, err)
	t.Cleanup(s.Close)
	return s
}

// send stores a record of 1 KB with the number n, or returns the refusal.
func (s *spilling) send(parts []PartitionID, n int) error {
	r := numbered(uint64(n))
	r.Key = make([]byte, 1000)
	must(s.t, s.Wait(nil))
	a := newAnswers()
	if err := s.Append(s.Targets(parts...), r, a, 0); err != nil {
		return err
	}
	return a.wait(s.t, 1)[0].Err
}

// sendUntilRefused returns the number of stored records and the refusal.
func (s *spilling) sendUntilRefused(parts []PartitionID) (int, error) {
	for n := range 1000 {
		if err := s.send(parts, n); err != nil {
			return n, err
		}
	}
	s.t.Fatal("1 MB was accepted without a usable disk, want a refusal")
	return 0, nil
}

// drain checks that a share group delivers the numbers below n in order, and settles them.
func (s *spilling) drain(id ShareGroupID, n int) {
	s.t.Helper()
	to := newSink()

	c := join(s.t, s.Replica, id, kernel.ConsumerOptions{}, to)
	defer c.Leave()
	var numbers []uint64
	to.each = func(d kernel.Delivery) { numbers = append(numbers, numberOf(d.Record)) }
	c.Credit(n)
	to.wait(s.t, n)
	for i, got := range numbers {
		if got != uint64(i) {
			s.t.Fatalf("delivery %d has the number %d", i, got)
		}
	}
	c.Settle(kernel.Accept, 0, 0, int64(n-1))
}

// diskBytes returns the size of the scratch files.
func (s *spilling) diskBytes() (total int64) {
	names, _ := s.fs.List(spillDir)
	for _, name := range names {
		size, _ := s.fs.Size(path.Join(spillDir, name)) // 0 if it was just deleted
		total += size
	}
	return total
}

// awaitTicking waits for a condition that the group's ticks bring about.
func (s *spilling) awaitTicking(what string, ok func() bool) {
	s.t.Helper()
	wait.For(s.t, what, func() bool {
		s.tick()
		return ok()
	})
}

func TestVolatileBacklogMovesToDisk(t *testing.T) {
	const records = 2000
	s := newSpilling(t)

	s.fs.Add(vfstest.Rule{Op: vfstest.OpSync, Err: errors.New("scratch files must not be synced")})
	parts, id := queue(t, s.Replica, 1, 1, kernel.RetainUsed)
	for n := range records {
		must(t, s.send(parts, n))
		if used := s.fsm.Log().Bytes(); used > 2*spillMemory {
			t.Fatalf("memory after %d records = %d bytes, want about %d at most", n+1, used, spillMemory)
		}
	}

	s.drain(id, records)
	s.awaitTicking("settled records to be freed", func() bool { return s.diskBytes() == 0 && s.fsm.Log().Bytes() == 0 })
}

func TestVolatileCloseRemovesFiles(t *testing.T) {
	s := newSpilling(t)
	parts, _ := queue(t, s.Replica, 1, 1, kernel.RetainUsed)
	for n := range 300 {
		must(t, s.send(parts, n))
	}
	wait.Above(t, "a spill", 0, func() int64 { return s.diskBytes() })

	s.Close()
	if names, err := s.fs.List(spillDir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("scratch directory after Close: %v, %v; want it removed", names, err)
	}
}

func TestVolatileIdleQueueDoesNotKeepSettledFiles(t *testing.T) {
	const records, every = 2000, 50
	s := newSpilling(t)

	busy, busyID := queue(t, s.Replica, 1, 1, kernel.RetainUsed)
	idle, idleID := queue(t, s.Replica, 2, 1, kernel.RetainUsed)
	for n := range records {
		must(t, s.send(busy, n))
		if n%every == 0 {
			must(t, s.send(idle, n/every))
		}
	}

	s.drain(busyID, records)
	s.awaitTicking("the sparse segments to be merged", func() bool { return s.diskBytes() < spillMemory })
	s.drain(idleID, records/every)
}

func TestVolatileRecordsSettledDuringSpill(t *testing.T) {
	const records = 70 // just over half of the memory
	s := newSpilling(t)

	writing, resume := make(chan struct{}), make(chan struct{})
	release := sync.OnceFunc(func() { close(resume) })
	defer release()
	s.fs.Add(vfstest.Rule{
		Op:    vfstest.OpCreate,
		Times: 1,
		Before: func(vfstest.Op, string) {
			close(writing)
			<-resume
		},
	})

	kept, keptID := queue(t, s.Replica, 1, 1, kernel.RetainUsed)
	settled, settledID := queue(t, s.Replica, 2, 1, kernel.RetainUsed)
	for n := range records / 2 {
		must(t, s.send(kept, n))
		must(t, s.send(settled, n))
	}

	<-writing
	s.drain(settledID, records/2)
	s.awaitTicking("the trim", func() bool { return s.partition(settled[0]).Log.Bytes() == 0 })

	release()
	wait.For(t, "the spill to end", func() bool { return !s.spiller.due() })
	if failures := s.metrics.FlushFailures.Load(); failures != 0 {
		t.Errorf("failed spills = %d, want 0", failures)
	}
	s.drain(keptID, records/2)
}

func TestVolatileRefusesWithoutUsableDisk(t *testing.T) {
	failWrites := func(err error) func(*vfstest.Fault) {
		return func(f *vfstest.Fault) { f.Add(vfstest.Rule{Op: vfstest.OpWrite, Err: err}) }
	}
	for name, c := range map[string]struct {
		breakDisk func(*vfstest.Fault)
		want      *kernel.Error
	}{
		"low":     {(*vfstest.Fault).SetFull, errLowDisk},
		"quota":   {failWrites(vfs.ErrNoSpace), errLowDisk},
		"failing": {failWrites(errors.New("input/output error")), errSpill},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSpilling(t)

			parts, id := queue(t, s.Replica, 1, 1, kernel.RetainUsed)
			c.breakDisk(s.fs)
			s.tick()
			stored, err := s.sendUntilRefused(parts)
			if stored < 40 || !errors.Is(err, c.want) {
				t.Fatalf("refused after %d records with %v, want half of the memory used and %v", stored, err, c.want)
			}
			if got, want := s.alarm.Load(), c.want == errLowDisk; got != want {
				t.Errorf("disk alarm = %v, want %v", got, want)
			}

			s.fs.Clear()
			s.awaitTicking("publishes to be accepted again", func() bool { return s.send(parts, stored) == nil })
			s.drain(id, stored+1)
		})
	}
}
