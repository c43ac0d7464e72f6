package spill

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/storage/vfs"
)

const recordBytes = 8 << 10

// volume is a file system that reports a size of 10 GiB, and a given free space.
type volume struct {
	vfs.FS
	free int64
}

func (v volume) Capacity(string) (int64, error) { return 10 << 30, nil }
func (v volume) Free(string) (int64, error)     { return v.free, nil }

func newService(t *testing.T, free int64, cfg Config) *Service {
	cfg.Store = store.Config{FS: volume{vfs.OS(), free}, Dir: t.TempDir() + "/scratch", Limits: store.Limits{VolatileBytes: 1 << 20}}
	s := New(cfg)
	t.Cleanup(s.Close)
	return s
}

func open(t *testing.T, s *Service) *Backlog {
	t.Helper()
	b, err := s.Open(recordBytes)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// fill appends numbered records until the backlog is full, and returns their number.
func fill(t *testing.T, b *Backlog) (n int) {
	t.Helper()
	noise := rand.NewChaCha8([32]byte{})
	value := make([]byte, recordBytes-recordOverhead-4)
	for ; ; n++ {
		_, _ = noise.Read(value)
		err := errors.Join(b.Wait(nil), b.Append(fmt.Appendf(nil, "%04d", n), value))
		if errors.Is(err, ErrFull) {
			return n
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func countFiles(s *Service) int {
	names, _ := s.cfg.Store.FS.List(s.cfg.Store.Dir) // the directory may not exist yet
	return len(names)
}

func TestBacklogsShareTheTotalAndFreeTheirFiles(t *testing.T) {
	s := newService(t, 5<<30, Config{BacklogBytes: 200 * recordBytes, TotalBytes: 300 * recordBytes})
	first, second := open(t, s), open(t, s)

	if a, b := fill(t, first), fill(t, second); a != 200 || b != 100 {
		t.Fatalf("records in two backlogs: got %d and %d, want 200 and 100", a, b)
	}
	if _, err := s.Open(recordBytes); !errors.Is(err, ErrFull) {
		t.Errorf("a third backlog: got %v, want ErrFull", err)
	}
	for b, limit := range map[*Backlog]string{first: "mqtt.max_backlog_bytes", second: "subscribers of a node"} {
		if err := b.Append(nil, make([]byte, recordBytes)); !strings.Contains(fmt.Sprint(err), limit) {
			t.Errorf("got %v, want an error that names %q", err, limit)
		}
	}
	wait.Above(t, "files", 0, func() int { return countFiles(s) })

	for read := 0; read < 200; {
		before := read
		err := first.Read(10*recordBytes, func(key, _ []byte) {
			if want := fmt.Sprintf("%04d", read); string(key) != want {
				t.Fatalf("got record %s, want %s", key, want)
			}
			read++
		})
		if err != nil {
			t.Fatal(err)
		}
		if read == before {
			<-first.Stored()
		}
	}
	if got := fill(t, second); got != 100 {
		t.Errorf("further records in the second backlog: got %d, want 100", got)
	}

	second.Close()
	wait.Equal(t, "files", 0, func() int { return countFiles(s) })
}

func TestNothingIsSpilledToADiskThatWouldDeleteHistory(t *testing.T) {
	const historyLevel = 1 << 30 // a tenth of the volume
	s := newService(t, historyLevel+diskMargin, Config{})

	_, err := s.Open(recordBytes)

	if !errors.Is(err, ErrFull) {
		t.Errorf("got %v, want ErrFull", err)
	}
}
