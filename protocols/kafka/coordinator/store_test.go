package coordinator

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// memStore is an in-memory Store.
type memStore struct {
	mu      sync.Mutex
	values  map[Key][]byte
	epoch   uint64        // current epoch
	fails   Error         // returned by every call
	slow    time.Duration // latency of every call
	calls   int
	offsets bool // returned by HasOffsets
	lost    []Key
}

func newMemStore() *memStore { return &memStore{values: map[Key][]byte{}} }

func (s *memStore) Load(ctx context.Context, epoch uint64, key Key) ([]byte, Error) {
	err := s.call(ctx, epoch)
	s.mu.Lock()
	defer s.mu.Unlock()
	return bytes.Clone(s.values[key]), err
}

func (s *memStore) call(ctx context.Context, epoch uint64) Error {
	s.mu.Lock()
	s.calls++
	slow := s.slow
	s.mu.Unlock()
	select {
	case <-time.After(slow):
	case <-ctx.Done():
		return NotAvailable
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fails != OK {
		return s.fails
	}
	if epoch != s.epoch {
		return NotCoordinator
	}
	return OK
}

func (s *memStore) Save(ctx context.Context, epoch uint64, key Key, value []byte) Error {
	err := s.call(ctx, epoch)
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case err != OK:
	case value == nil:
		delete(s.values, key)
	default:
		s.values[key] = value
	}
	return err
}

// set runs fn under the store's lock.
func (s *memStore) set(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fn()
}

func (s *memStore) Unreadable(key Key, _ error) { s.lost = append(s.lost, key) }

func (s *memStore) HasOffsets(uint64, Key) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.offsets
}

// storedMembers returns the number of members in the metadata of groupG, or -1 if there is none.
func (s *memStore) storedMembers(t *testing.T) int {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.values[groupG] == nil {
		return -1
	}
	m, err := decodeMetadata(s.values[groupG])
	if err != nil {
		t.Fatal(err)
	}
	return len(m.members)
}

var groupG = Key{"/", "g"}

// oneMember creates a stable group with one member.
func oneMember(t *testing.T, c *Coordinator, session time.Duration) Joined {
	t.Helper()
	if err := c.Load(t.Context(), groupG); err != OK {
		t.Fatal(err)
	}

	j := <-joinOne(c, "", session)
	if j.Err != OK {
		t.Fatalf("got %+v, want Err OK", j)
	}
	if s := <-syncOne(c, j); s.Err != OK || string(s.Assignment) != "work" {
		t.Fatalf("got %+v, want Err OK and Assignment 'work'", s)
	}
	return j
}

func syncOne(c *Coordinator, j Joined) <-chan Synced {
	got := make(chan Synced, 1)
	c.Sync("/", Sync{
		Group:       "g",
		Member:      j.Member,
		Generation:  j.Generation,
		Assignments: map[string][]byte{j.Member: []byte("work")},
	},
		func(s Synced) { got <- s })
	return got
}

// The next coordinator refuses requests until it has loaded the group, loads it only
// once, and deletes its metadata when it has expired.
func TestGroupsOutliveTheirCoordinator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemStore()
		first := NewCoordinator(Limits{Accounts: account.NewLedger()}, s)

		j := oneMember(t, first, 10*time.Second)
		first.Close()
		next := NewCoordinator(Limits{Accounts: account.NewLedger()}, s)
		defer next.Close()
		s.set(func() { s.epoch = 2 })
		next.BeginEpoch("/", 2, time.Now())

		if err := next.Heartbeat(groupG, j.Member, "", j.Generation); err != NotAvailable {
			t.Errorf("heartbeat before the group is loaded: %d", err)
		}
		if err := next.Commit(groupG, "", "", -1); err != NotAvailable {
			t.Errorf("commit before the group is loaded: %d", err)
		}
		if j := <-joinOne(next, "", 10*time.Second); j.Err != NotAvailable {
			t.Errorf("join before the group is loaded: %+v", j)
		}

		s.set(func() { s.slow, s.calls = time.Second, 0 })
		done := make(chan Error, 10)
		for range cap(done) {
			go func() { done <- next.Load(t.Context(), groupG) }()
		}
		for range cap(done) {
			if err := <-done; err != OK {
				t.Errorf("load: %d", err)
			}
		}

		if s.calls != 1 {
			t.Errorf("loaded %d times", s.calls)
		}
		if err := next.Heartbeat(groupG, j.Member, "", j.Generation); err != OK {
			t.Errorf("heartbeat: %d", err)
		}
		if err := next.Commit(groupG, "", "", -1); err != UnknownMember {
			t.Errorf("commit by a non-member: %d", err)
		}
		if d, ok := next.Describe(groupG); !ok || d.State != Stable || d.Protocol != "range" ||
			len(d.Members) != 1 || string(d.Members[0].Assignment) != "work" {
			t.Errorf(
				"got %+v, want !ok and State Stable and Protocol 'range' and len(Members) 1 and string(Members[0].Assignment) 'work'", d)
		}
		if err := next.Leave(groupG, j.Member, ""); err != OK {
			t.Errorf("leave: %d", err)
		}
		if list := next.List("/"); len(list) != 1 || list[0].State != Empty {
			t.Errorf("after the last member left: got %+v, want one Empty group", list)
		}

		time.Sleep(next.limits.EmptyRetention + 2*time.Second)
		synctest.Wait()
		if len(s.values) != 0 || len(next.groups) != 0 || charged(next) != 0 || len(next.timers) != 0 {
			t.Errorf("got %d stored and %d loaded groups, want none", len(s.values), len(next.groups))
		}

		s.set(func() { s.calls = 0 })
		if err := next.Load(t.Context(), groupG); err != OK || s.calls != 0 {
			t.Errorf("a group that is known to be empty: %d, asked %d times", err, s.calls)
		}
	})
}

// A member that died with the coordinator expires one session timeout after the load.
func TestMemberThatDiedWithTheCoordinator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemStore()
		first := NewCoordinator(Limits{Accounts: account.NewLedger()}, s)

		oneMember(t, first, 10*time.Second)
		first.Close()
		time.Sleep(time.Hour)
		synctest.Wait()
		next := NewCoordinator(Limits{Accounts: account.NewLedger()}, s)
		defer next.Close()

		if err := next.Load(t.Context(), groupG); err != OK {
			t.Fatal(err)
		}

		time.Sleep(9 * time.Second)
		synctest.Wait()
		if d, _ := next.Describe(groupG); len(d.Members) != 1 {
			t.Error("the member expired before its session timeout")
		}

		time.Sleep(2 * time.Second)
		synctest.Wait()
		if d, _ := next.Describe(groupG); d.State != Empty || s.storedMembers(t) != 0 {
			t.Error("the member did not expire after its session timeout")
		}
	})
}

// If the outcome of a save is unknown, pending requests fail and the group is
// reloaded.
func TestFailedSaveUnloadsGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemStore()
		c := NewCoordinator(Limits{Accounts: account.NewLedger()}, s)
		defer c.Close()

		j := oneMember(t, c, 10*time.Second)
		stored := bytes.Clone(s.values[groupG])
		again := <-joinOne(c, j.Member, 10*time.Second) // the leader
		if again.Err != OK || again.Generation != 2 {
			t.Fatalf("got %+v, want Err OK and Generation 2", again)
		}

		synctest.Wait()
		s.set(func() { s.fails = NotAvailable })
		if got := <-syncOne(c, again); got.Err != NotAvailable {
			t.Errorf("got %+v, want Err NotAvailable", got)
		}

		synctest.Wait()
		if !bytes.Equal(s.values[groupG], stored) || len(c.groups) != 0 || charged(c) != 0 {
			t.Errorf("%d groups, %d bytes", len(c.groups), charged(c))
		}
		if err := c.Load(t.Context(), groupG); err != NotAvailable {
			t.Errorf("load: %d", err)
		}

		synctest.Wait()
		s.set(func() { s.fails = OK })
		if err := c.Load(t.Context(), groupG); err != OK {
			t.Errorf("load: %d", err)
		}
		if err := c.Heartbeat(groupG, j.Member, "", 2); err != IllegalGeneration {
			t.Errorf("heartbeat: %d", err)
		}

		again = <-joinOne(c, j.Member, 10*time.Second)
		if again.Generation != 2+generationGap {
			t.Errorf("got %+v, want Generation 2+generationGap", again)
		}

		s.set(func() { s.epoch = 7 }) // another node has it meanwhile
		if got := <-syncOne(c, again); got.Err != NotCoordinator {
			t.Errorf("got %+v, want Err NotCoordinator", got)
		}
	})
}

// A new epoch fails pending requests, cancels loads and reloads groups.
func TestNewEpochReloadsGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemStore()
		c := NewCoordinator(Limits{Accounts: account.NewLedger()}, s)
		defer c.Close()

		j := oneMember(t, c, 10*time.Second)
		again := <-joinOne(c, j.Member, 10*time.Second)
		s.set(func() { s.slow = time.Second })
		waits := syncOne(c, again)
		loading := make(chan Error, 1)
		other := Key{"/", "other"}
		go func() { loading <- c.Load(t.Context(), other) }()
		synctest.Wait()
		c.BeginEpoch("/", 1, time.Now())
		synctest.Wait()

		if got := <-waits; got.Err != NotCoordinator {
			t.Errorf("got %+v, want Err NotCoordinator", got)
		}
		if err := <-loading; err != NotCoordinator {
			t.Errorf("load: %d", err)
		}

		s.set(func() { s.epoch = 1 })
		if err := c.Load(t.Context(), groupG); err != OK {
			t.Errorf("load: %d", err)
		}

		synctest.Wait()
		c.EndEpoch("/", 0)
		if len(c.groups) != 1 || c.BeginEpoch("/", 1, time.Now()) {
			t.Error("an earlier or repeated epoch unloaded the group")
		}

		c.EndEpoch("/", 1)
		if n := len(c.groups) + len(c.absent) + len(c.loads); n != 0 || charged(c) != 0 {
			t.Errorf("after the epoch: %d groups of %d bytes, want none", n, charged(c))
		}
	})
}

// The save of an emptied group and its deletion are retried, and a member can join
// during a save.
func TestMetadataDeletionIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemStore()
		c := NewCoordinator(Limits{Accounts: account.NewLedger()}, s)
		defer c.Close()

		j := oneMember(t, c, 10*time.Second)
		synctest.Wait()
		s.set(func() { s.fails = NotAvailable })
		if err := c.Leave(groupG, j.Member, ""); err != OK {
			t.Fatal(err)
		}

		time.Sleep(5500 * time.Millisecond)
		synctest.Wait()
		if s.storedMembers(t) != 1 || len(c.groups) != 1 || s.calls > 10 {
			t.Errorf("%d stored groups, %d groups, tried %d times", len(s.values), len(c.groups), s.calls)
		}
		if err := c.Commit(groupG, "", "", -1); err != OK {
			t.Errorf("commit to a group without members: %d", err)
		}

		s.set(func() { s.fails = OK })
		time.Sleep(1100 * time.Millisecond)
		synctest.Wait()
		if got := s.storedMembers(t); got != 0 {
			t.Errorf("after the retry: got %d stored members, want 0", got)
		}

		s.set(func() { s.fails = NotAvailable })
		time.Sleep(c.limits.EmptyRetention)
		s.set(func() { s.fails = OK })
		time.Sleep(1100 * time.Millisecond)
		synctest.Wait()
		if len(s.values) != 0 || len(c.groups) != 0 {
			t.Errorf("%d stored groups, %d groups", len(s.values), len(c.groups))
		}

		j = oneMember(t, c, 10*time.Second)
		s.set(func() { s.slow = 10 * time.Millisecond })
		if err := c.Leave(groupG, j.Member, ""); err != OK {
			t.Fatal(err)
		}

		joined := joinOne(c, "", 10*time.Second) // while that is removed
		time.Sleep(time.Second)
		synctest.Wait()
		if got := <-syncOne(c, <-joined); got.Err != OK || len(s.values) != 1 {
			t.Errorf("%+v, %d stored groups", got, len(s.values))
		}
	})
}

// Unreadable metadata is reported and deleted.
func TestUnreadableMetadata(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemStore()
		s.values[groupG] = []byte{99}
		c := NewCoordinator(Limits{Accounts: account.NewLedger()}, s)
		defer c.Close()
		if err := c.Load(t.Context(), groupG); err != OK {
			t.Fatal(err)
		}

		synctest.Wait()
		if len(s.values) != 0 || !slices.Equal(s.lost, []Key{groupG}) {
			t.Errorf("%v, %v", s.values, s.lost)
		}
		oneMember(t, c, 10*time.Second)
	})
}

// Loads are charged, and respect the caller's deadline.
func TestLoadsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemStore()
		first := NewCoordinator(Limits{Accounts: account.NewLedger()}, s)

		oneMember(t, first, 10*time.Second)
		first.Close()
		accounts := account.NewLedger()
		small := NewCoordinator(Limits{Groups: 1, Accounts: accounts}, s)
		if err := small.Load(t.Context(), groupG); err != OK || accounts.Of("/").Held(account.Groups) == 0 {
			t.Errorf("load: got error %d and accounts %v, want a charged group", err, accounts.List())
		}

		for i := range 10 {
			if err := small.Load(t.Context(), Key{"/", string(rune('A' + i))}); err != OK {
				t.Error(err)
			}
		}

		if len(small.absent) > 2 { // no concurrent access
			t.Errorf("%d groups are cached as absent, want at most 2", len(small.absent))
		}

		small.Close()
		if left := accounts.List(); len(left) != 0 {
			t.Errorf("accounts after Close: got %v, want none", left)
		}

		c := NewCoordinator(Limits{Accounts: account.NewLedger()}, s)
		s.set(func() { s.slow = time.Minute })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := c.Load(ctx, groupG); err != NotAvailable {
			t.Error(err)
		}

		c.Close()
		if err := c.Load(t.Context(), groupG); err != OK {
			t.Error(err)
		}
	})
}

// An empty group survives its coordinator, is kept while it has offsets, makes room for
// active groups, and can be deleted.
func TestEmptyGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemStore()
		s.offsets = true
		first := NewCoordinator(Limits{Accounts: account.NewLedger()}, s)
		j := oneMember(t, first, 10*time.Second)
		if err := first.Delete(t.Context(), groupG); err != NonEmpty {
			t.Errorf("Delete with a member = %d, want NonEmpty", err)
		}

		first.Leave(groupG, j.Member, "")
		synctest.Wait()
		first.Close()

		c := NewCoordinator(Limits{Groups: 1}, s)
		defer c.Close()
		c.Load(t.Context(), groupG)
		time.Sleep(time.Hour)
		if d, _ := c.Describe(groupG); d.State != Empty || d.ProtocolType != "consumer" {
			t.Errorf("with offsets: got %+v, want an Empty consumer group", d)
		}

		synctest.Wait()
		other := Key{"/", "other"}
		c.Load(t.Context(), other)
		joined := make(chan Joined, 1)
		c.Join("/", Join{
			Group:        "other",
			ProtocolType: "c",
			Protocols:    []Protocol{{Name: "p"}},
			Session:      time.Minute,
			NewID:        "m",
		}, func(j Joined) { joined <- j })

		if j := <-joined; j.Err != OK {
			t.Errorf("join at the group limit: got error %d, want the empty group to be evicted", j.Err)
		}

		c.Leave(other, "m", "")
		synctest.Wait()

		c.Load(t.Context(), groupG)
		if err := c.Delete(t.Context(), groupG); err != OK || s.storedMembers(t) != -1 {
			t.Errorf("Delete = %d with %d stored members, want OK and no metadata", err, s.storedMembers(t))
		}
		if _, ok := c.Describe(groupG); ok {
			t.Error("the deleted group exists")
		}
	})
}

func TestSessionsCountFromTheStartOfTheEpoch(t *testing.T) {
	for silence, want := range map[time.Duration]Error{59 * time.Second: OK, 61 * time.Second: UnknownMember} {
		withConsumerRig(t, func(r *consumerRig) {
			r.c.BeginEpoch(groupG.Tenant, r.store.epoch, time.Now())
			classic := oneMember(r.t, r.c, time.Minute)
			consumer := newTestConsumer("a")
			r.beat(consumer, 4)

			time.Sleep(30 * time.Second) // the time before the failover does not count
			r.store.set(func() { r.store.epoch++ })
			r.c.BeginEpoch(groupG.Tenant, r.store.epoch, time.Now())
			r.c.BeginEpoch(r.key.Tenant, r.store.epoch, time.Now())
			time.Sleep(silence)

			r.c.Load(r.t.Context(), groupG)
			r.expect("classic heartbeat after "+silence.String(), r.c.Heartbeat(groupG, classic.Member, "", classic.Generation), want)
			r.expect("consumer heartbeat after "+silence.String(), (<-r.start(consumer, consumer.epoch)).Err, want)
		})
	}
}

func TestSessionsCountFromTheReloadAfterAFailedSave(t *testing.T) {
	withConsumerRig(t, func(r *consumerRig) {
		time.Sleep(time.Hour)
		a := newTestConsumer("a")
		r.beat(a, 4)

		r.store.set(func() { r.store.fails = NotAvailable })
		r.expect("join that is not saved", (<-r.start(newTestConsumer("b"), 0)).Err, NotAvailable)
		r.store.set(func() { r.store.fails = OK })

		r.beat(a, 4)
	})
}
