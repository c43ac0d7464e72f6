package account

import (
	"bytes"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// uploader sends one message at a fixed rate.
type uploader struct {
	evicted   chan struct{}
	once      sync.Once
	paused    atomic.Bool
	completed func() // called before the reservation of a complete message is released; may be nil
}

func newUploader() *uploader { return &uploader{evicted: make(chan struct{})} }

func (u *uploader) Awaited() bool { return !u.paused.Load() }
func (u *uploader) Evict()        { u.once.Do(func() { close(u.evicted) }) }

func (u *uploader) wasEvicted() bool {
	select {
	case <-u.evicted:
		return true
	default:
		return false
	}
}

// upload announces size bytes and sends sent of them, at rate bytes per second. If that is not all, it
// then stalls. It reports whether the message was completed.
func (u *uploader) upload(t *testing.T, in *Input, a *Account, size, sent, rate int) bool {
	r := in.Reserve(a, u)
	defer r.Release()

	for got, allocated := 0, 0; got < size; {
		if got == allocated {
			allocated = min(size, max(4*allocated, 64<<10))
			for !r.Allocate(size, allocated) {
				select {
				case <-r.Ready():
				case <-t.Context().Done():
					return false
				}
			}
		}

		select {
		case <-time.After(time.Second / 10):
		case <-u.evicted:
			return false
		case <-t.Context().Done():
			return false
		}

		n := min(rate/10, sent-got, allocated-got)
		r.Received(n)
		got += n
	}

	if u.completed != nil {
		u.completed()
	}
	return true
}

// background runs uploads until the test ends.
func background(t *testing.T) *sync.WaitGroup {
	var all sync.WaitGroup
	t.Cleanup(func() {
		all.Wait()
		time.Sleep(sweepInterval)
	})
	return &all
}

func TestManyUploadsWaitAndStayWithinTheLimit(t *testing.T) {
	for _, rate := range []int{2000, 100_000, 100 * mib} {
		synctest.Test(t, func(t *testing.T) {
			const limit, size, clients = 4 * mib, mib, 20
			in := NewInput(2 * limit) // one tenant gets half

			var done atomic.Int32
			all := background(t)
			for range clients {
				all.Go(func() {
					if !newUploader().upload(t, in, nil, size, size, rate) {
						t.Errorf("an upload at %d B/s was evicted, want it completed", rate)
					}
					done.Add(1)
				})
			}

			begin := time.Now()
			for done.Load() < clients {
				if used := in.Used(); used > limit+size {
					t.Fatalf("got %d bytes in use, want at most the limit and one message", used)
				}
				time.Sleep(time.Second)
			}

			one := time.Duration(size/rate+1) * time.Second
			if took := time.Since(begin); took > clients/2*one {
				t.Errorf("the uploads at %d B/s took %v, want them to run in parallel; one takes %v", rate, took, one)
			}
			if used := in.Used(); used != 0 {
				t.Errorf("got %d bytes in use at the end, want 0", used)
			}
		})
	}
}

func TestAnnouncedMessagesDoNotHoldUpOthers(t *testing.T) {
	for name, tc := range map[string]struct{ sent, rate int }{"stalled": {10_000, mib}, "trickling": {16 * mib, 1500}} {
		synctest.Test(t, func(t *testing.T) {
			in := NewInput(24 * mib)
			all := background(t)
			for range 20 {
				all.Go(func() { newUploader().upload(t, in, nil, 16*mib, tc.sent, tc.rate) })
			}
			synctest.Wait()

			for size, most := range map[int]time.Duration{10_000: time.Second / 10, mib: 3 * time.Second} {
				begin := time.Now()
				newUploader().upload(t, in, nil, size, size, 100*mib)
				if took := time.Since(begin); took > most {
					t.Errorf("%s: a message of %d bytes took %v, want at most %v", name, size, took, most)
				}
			}
		})
	}
}

func TestSlowSenderIsEvictedOnlyAfterOthersHaveWaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := NewInput(2 * mib)
		all := background(t)
		slow := newUploader()
		all.Go(func() { slow.upload(t, in, nil, 4*mib, 3*mib, 100*mib) })
		time.Sleep(time.Hour)

		slow.paused.Store(true)
		all.Go(func() { newUploader().upload(t, in, nil, mib, mib, 100*mib) })
		time.Sleep(time.Hour)
		if slow.wasEvicted() {
			t.Fatal("the sender was evicted while nobody waited or the broker did not read, want it kept")
		}

		slow.paused.Store(false)
		begin := time.Now()
		<-slow.evicted
		if took := time.Since(begin); took < Patience-time.Second || took > Patience+time.Second {
			t.Errorf("the sender was evicted after %v, want %v", took, Patience)
		}
	})
}

func TestHugeMessagesOfSeveralTenantsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 100 * mib
		ledger := NewLedger()
		ledger.SetLimit(128 * mib)
		in := NewInput(16 * mib)
		all := background(t)
		all.Go(func() { newUploader().upload(t, in, ledger.Of("stalled"), size, size-1, size) })
		time.Sleep(5 * time.Second)

		begin := time.Now()
		if !newUploader().upload(t, in, ledger.Of("other"), size, size, size) || time.Since(begin) < Patience {
			t.Errorf("the second tenant's upload ended after %v, want it completed after the first was evicted",
				time.Since(begin))
		}
	})
}

// downloader reads at a fixed rate.
type downloader struct {
	buffer  *Buffer
	begin   time.Time
	rate    float64
	evicted atomic.Bool
}

func (d *downloader) Holds() *Buffer    { return d.buffer }
func (d *downloader) Moved() int64      { return int64(time.Since(d.begin).Seconds() * d.rate) }
func (d *downloader) EvictReader(error) { d.evicted.Store(true) }

func TestSlowReaderIsEvictedOnlyAfterOthersHaveWaited(t *testing.T) {
	for rate, want := range map[float64]bool{0: true, 900: true, 1100: false} {
		synctest.Test(t, func(t *testing.T) {
			b := (&Pool{Limit: mib}).Of(nil)
			b.Add(2 * mib)
			d := &downloader{buffer: b, begin: time.Now(), rate: rate}
			w := &Watch{Client: d}
			w.Begin()
			defer w.End()

			poll := func(by *Watch, d time.Duration) {
				for range d / time.Second {
					by.Want(b)
					time.Sleep(time.Second)
				}
			}

			poll(w, time.Hour)
			poll(nil, Patience-time.Second)
			if d.evicted.Load() {
				t.Fatalf("a reader at %v B/s was evicted before others had waited for %v", rate, Patience)
			}

			poll(nil, Patience+5*time.Second) // the rate is measured over Patience
			if got := d.evicted.Load(); got != want {
				t.Errorf("reader at %v B/s: got evicted = %t, want %t", rate, got, want)
			}
		})
	}
}

func TestPayloadIsChargedOnce(t *testing.T) {
	b := (&Pool{Limit: mib}).Of(nil)
	body := make([]byte, mib)
	if held, share := b.FindPayload(body); held != nil || share {
		t.Errorf("first use: got %p and share = %t, want a copy", held, share)
	}
	if held, share := b.FindPayload(body); held != nil || !share {
		t.Errorf("second use: got %p and share = %t, want a new payload", held, share)
	}

	p := b.NewPayload(body)
	p.Hold(1)
	held, _ := b.FindPayload(bytes.Clone(body))
	held.Hold(1)
	if held != p || b.Used() != mib {
		t.Errorf("got payload %p and %d bytes in use, want %p and %d", held, b.Used(), p, mib)
	}

	body[1000] = 1 // outside the key
	if held, _ := b.FindPayload(body); held != nil {
		t.Error("found a payload with other content, want none")
	}

	p.Hold(-2)
	if b.Used() != 0 {
		t.Errorf("got %d bytes in use without holders, want 0", b.Used())
	}
}
