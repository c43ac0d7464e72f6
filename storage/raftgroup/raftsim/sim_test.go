package raftsim

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math/rand"
	"sync"
	"testing"

	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"github.com/trivium-mq/trivium/storage/wal"
)

// runUntilCrash runs random proposals, steps, checkpoints and compactions on a Sim until
// power fails at a random disk operation. It returns the surviving disk contents.
func runUntilCrash(rng *rand.Rand, disk *vfstest.MemFS, confirmed map[string]bool) (left *vfstest.MemFS, err error) {
	fault := vfstest.NewFault(disk)
	countdown := 20 + rng.Intn(150)
	fault.Add(vfstest.Rule{Before: func(vfstest.Op, string) {
		countdown--
		if countdown == 0 {
			left = disk.CrashClone(rng)
			fault.Add(vfstest.Rule{Err: io.ErrClosedPipe})
		}
	}})

	w, err := wal.Open(fault, "wal", wal.Options{FileSize: 8 << 10, NoPrecreate: true, Rand: rng})
	if err != nil {
		return left, err
	}
	store, err := checkpoint.Open(fault, "checkpoints")
	if err != nil {
		return left, err
	}
	m := newCountingFSM()
	meta, r, err := store.Latest()
	if err == nil {
		err = errors.Join(m.Restore(meta, r), r.Close())
	}
	if err != nil && !errors.Is(err, checkpoint.ErrNone) {
		return left, err
	}
	s, err := NewSim(w.Group(1), m, meta, 1<<10)
	if err != nil {
		return left, err
	}
	if _, err := s.Step(); err != nil {
		return left, err
	}
	if m.count < uint64(len(confirmed)) && left == nil {
		return nil, fmt.Errorf("recovered %d commands, want at least the %d confirmed", m.count, len(confirmed))
	}
	for left == nil {
		data := fmt.Sprintf("%d/%d", s.Term(), s.LastIndex())
		ok := true
		s.Propose(append([]byte(data), make([]byte, rng.Intn(1000))...), func(error) { ok = false })
		if ok && left == nil {
			confirmed[data] = true
		}
		if rng.Intn(3) > 0 {
			continue
		}
		if _, err := s.Step(); err != nil {
			return left, err
		}
		index, state := m.encode()
		if rng.Intn(3) > 0 || index == 0 {
			continue
		}
		meta, err := s.CheckpointMeta(index)
		if err == nil {
			err = store.Write(meta, func(w io.Writer) error { _, err := w.Write(state); return err })
		}
		if err == nil {
			err = s.TruncatePrefix(index)
		}
		if err != nil {
			return left, err
		}
	}
	return left, errors.Join(m.errs...)
}

func TestSimCrash(t *testing.T) {
	for seed := range int64(150) {
		rng := rand.New(rand.NewSource(seed))
		disk, confirmed := vfstest.NewMem(), map[string]bool{}
		for life := range 5 {
			left, err := runUntilCrash(rng, disk, confirmed)
			if left == nil {
				t.Fatalf("seed %d, run %d: %v", seed, life, err)
			}
			disk = left
		}
	}
}

// TestSimIsDeterministic checks that the same seed produces the same disk contents.
func TestSimIsDeterministic(t *testing.T) {
	run := func() []byte {
		rng := rand.New(rand.NewSource(42))
		disk := vfstest.NewMem()

		for range 3 {
			left, err := runUntilCrash(rng, disk, map[string]bool{})
			if left == nil {
				t.Fatal(err)
			}
			disk = left
		}

		var all bytes.Buffer
		for _, dir := range []string{"wal", "checkpoints"} {
			names, err := disk.List(dir)
			if err != nil {
				t.Fatal(err)
			}
			for _, name := range names {
				f, err := disk.Open(dir + "/" + name)
				if err != nil {
					t.Fatal(err)
				}

				size, _ := f.Size()
				b := make([]byte, size)
				if _, err := f.ReadAt(b, 0); err != nil && size > 0 {
					t.Fatal(err)
				}

				fmt.Fprintln(&all, name, size)
				all.Write(b)
			}
		}
		return all.Bytes()
	}
	if !bytes.Equal(run(), run()) {
		t.Error("two runs of one seed differ")
	}
}

// countingFSM is an FSM whose state is a hash of all commands in order.
type countingFSM struct {
	mu       sync.Mutex
	cond     *sync.Cond
	index    uint64
	count    uint64
	sum      uint64
	restores int
	errs     []error
	seen     map[string]uint64  // command -> index
	during   func(index uint64) // called in Apply, if set
}

func newCountingFSM() *countingFSM {
	m := &countingFSM{seen: map[string]uint64{}}
	m.cond = sync.NewCond(&m.mu)
	return m
}

func (m *countingFSM) Apply(entries []raftgroup.Entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, e := range entries {
		if e.Index <= m.index {
			m.errs = append(m.errs, fmt.Errorf("entry %d applied after entry %d", e.Index, m.index))
		}
		h := fnv.New64a()

		_ = binary.Write(h, binary.LittleEndian, []uint64{m.sum, e.Index, e.Term})
		_, _ = h.Write(e.Data)
		m.sum, m.index = h.Sum64(), e.Index
		m.count++
		m.seen[string(e.Data)] = e.Index
		if m.during != nil {
			m.during(e.Index)
		}
	}
	m.cond.Broadcast()
}

func (m *countingFSM) encode() (index uint64, state []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, v := range []uint64{m.index, m.count, m.sum} {
		state = binary.LittleEndian.AppendUint64(state, v)
	}
	return m.index, state
}

func (m *countingFSM) Restore(meta checkpoint.Meta, r io.Reader) error {
	b, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	if len(b) != 24 || int64(len(b)) != meta.Size {
		return fmt.Errorf("read %d bytes of state with declared size %d, want 24", len(b), meta.Size)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.index = binary.LittleEndian.Uint64(b)
	m.count = binary.LittleEndian.Uint64(b[8:])
	m.sum = binary.LittleEndian.Uint64(b[16:])
	m.restores++
	if m.index != meta.Index {
		return fmt.Errorf("restored index = %d, want checkpoint index %d", m.index, meta.Index)
	}
	m.cond.Broadcast()
	return nil
}

func (m *countingFSM) state() (index, count, sum uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.index, m.count, m.sum
}
