package mqtt

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// stalledClients connects n clients that subscribe and then do not read.
func stalledClients(r *rig, n int, f wire.Filter, expiry uint32) (peers []*peer) {
	for i := range n {
		req := r.request(fmt.Sprint("c", i))
		req.SessionExpiry = expiry
		p, _ := r.connect(req)
		p.subscribe(f)
		peers = append(peers, p)
	}
	return peers
}

// distinctBody returns a payload that no other client shares.
func distinctBody(client string, size int) string {
	return client + string(make([]byte, size-len(client)))
}

// TestLargeDeliveriesWaitForMemory checks that large deliveries to stalled clients stay
// within the output budget and that credit returns when memory is freed.
func TestLargeDeliveriesWaitForMemory(t *testing.T) {
	wiretest.InBothVersions(t, testLargeDeliveriesWaitForMemory)
}

func testLargeDeliveriesWaitForMemory(t *testing.T, version byte) {
	synctest.Test(t, func(t *testing.T) {
		const clients, size, limit = 30, 256 << 10, 4 << 20
		r := newRigFor(t, version, Limits{OutTotal: limit, WriteTimeout: time.Hour})

		peers := stalledClients(r, clients, wire.Filter{Name: "t", QoS: 1}, 1000)
		body := string(make([]byte, size))
		var took, refused []int
		for i := range clients {
			m := r.consumer(fmt.Sprint("c", i), "t")
			synctest.Wait()
			if m.deliver(t, 0, false, rec("t", distinctBody(fmt.Sprint("c", i), size), "mq.qos", "1")) == 1 {
				took = append(took, i)
			} else {
				refused = append(refused, i)
			}
		}

		if used := r.srv.queued.Of(nil).Used(); used < limit || used > limit+2*size {
			t.Errorf("%d bytes buffered, limit is %d", used, limit)
		}
		if len(refused) == 0 {
			t.Fatal("no delivery was refused, want some")
		}

		credit := func() (n int) {
			synctest.Wait()
			for _, i := range refused {
				m := r.consumer(fmt.Sprint("c", i), "t")
				m.mu.Lock()
				n += max(m.credit, 0)
				m.mu.Unlock()
			}
			return n
		}

		pass(account.Patience / 2) // after Patience, the stalled clients are closed
		if n := credit(); n != 0 {
			t.Errorf("got %d credit while the budget is exhausted", n)
		}

		for _, i := range took {
			peers[i].wantMessage()
		}
		pass(2 * pollTime)
		if n := credit(); n < len(refused) {
			t.Errorf("got %d credit for %d clients after memory was freed", n, len(refused))
		}

		m := r.consumer(fmt.Sprint("c", refused[0]), "t")
		if m.deliver(t, 0, false, rec("t", body, "mq.qos", "1")) != 1 {
			t.Error("delivery refused after memory was freed")
		}
		peers[refused[0]].wantMessage()
	})
}

// TestLargeTransientMessagesWaitForMemory checks the same for transient subscriptions, and
// that a client that reads is not blocked.
func TestLargeTransientMessagesWaitForMemory(t *testing.T) {
	wiretest.InBothVersions(t, testLargeTransientMessagesWaitForMemory)
}

func testLargeTransientMessagesWaitForMemory(t *testing.T, version byte) {
	synctest.Test(t, func(t *testing.T) {
		const clients, size, limit = 30, 256 << 10, 4 << 20
		r := newRigFor(t, version, Limits{OutTotal: limit, WriteTimeout: time.Hour})
		reader, _ := r.connect(r.request("reader"))

		reader.subscribe(wire.Filter{Name: "x", QoS: 1})
		peers := stalledClients(r, clients, wire.Filter{Name: "x", QoS: 1}, 0)
		send := func(id string) bool {
			synctest.Wait()
			_, ok := live(t, r, id, "x", 0, rec("x", distinctBody(id, size), "mq.qos", "1"))
			return ok
		}

		if !send("reader") {
			t.Error("the first message was refused")
		}
		reader.wantMessage()

		taken := 0
		for i := range clients {
			if send(fmt.Sprint("c", i)) {
				taken++
			}
		}

		if used := r.srv.queued.Of(nil).Used(); taken == clients || used > limit+2*size {
			t.Errorf("%d bytes buffered for %d accepted messages, want fewer", used, taken)
		}
		if !send("reader") {
			t.Error("a client that reads was blocked")
		}
		reader.wantMessage()

		last := fmt.Sprint("c", clients-1)
		space := r.consumer(last, "x").subscriber.Writable()
		for _, p := range peers[:taken] {
			p.wantMessage()
		}
		<-space

		if !send(last) {
			t.Error("message refused after memory was freed")
		}
		peers[clients-1].wantMessage()
	})
}

func TestBroadcastIsChargedOnce(t *testing.T) {
	wiretest.InBothVersions(t, testBroadcastIsChargedOnce)
}

func testBroadcastIsChargedOnce(t *testing.T, version byte) {
	synctest.Test(t, func(t *testing.T) {
		const clients, size = 30, 256 << 10
		r := newRigFor(t, version, Limits{OutTotal: 4 * size})

		peers := stalledClients(r, clients, wire.Filter{Name: "x", QoS: 1}, 0)
		for i := range clients {
			synctest.Wait()
			if _, ok := live(t, r, fmt.Sprint("c", i), "x", 0, rec("x", distinctBody("all", size), "mq.qos", "1")); !ok {
				t.Fatalf("the message to client %d was refused, want it accepted", i)
			}
		}

		for _, p := range peers {
			p.wantMessage()
		}
		synctest.Wait()
		if used := r.srv.queued.Of(nil).Used(); used >= size {
			t.Errorf("%d bytes are charged after the broadcast, want less than one payload", used)
		}
	})
}

// TestLargeResendWaitsForMemory checks that a resend waits for memory and keeps its packet
// ID.
func TestLargeResendWaitsForMemory(t *testing.T) {
	wiretest.InBothVersions(t, testLargeResendWaitsForMemory)
}

func testLargeResendWaitsForMemory(t *testing.T, version byte) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 4 << 20
		r := newRigFor(t, version, Limits{OutTotal: limit})

		p := r.durable("a", 10)
		p.subscribe(wire.Filter{Name: "t", QoS: 1})
		m := r.consumer("a", "t")
		m.wait(t, "credit is given", func() bool { return m.credit > 0 })
		m.deliver(t, 0, false, rec("t", string(make([]byte, 256<<10)), "mq.qos", "1"))
		first := p.wantMessage()
		_ = p.c.Close()
		<-r.session("a").detached
		r.srv.queued.Of(nil).Add(2 * limit)
		r.session("a").records = map[int64]kernel.Record{0: rec("t", string(make([]byte, 256<<10)), "mq.qos", "1")}
		req := r.request("a")
		req.SessionExpiry = 1000
		p, _ = r.connect(req)
		p.quiet()
		r.srv.queued.Of(nil).Add(-2 * limit)

		if again := p.wantMessage(); again.ID != first.ID || !again.Dup {
			t.Errorf("resent with ID %d and DUP %v, want ID %d with DUP", again.ID, again.Dup, first.ID)
		}
	})
}

func TestPromptReaderOfAnotherNodeGetsMoreCredit(t *testing.T) {
	const size, limit = 16 << 10, 1 << 30
	const usual = creditBytes / size

	for name, tc := range map[string]struct {
		remote, prompt bool
		used, want     int
	}{
		"remote and prompt":       {remote: true, prompt: true, want: remoteCreditFactor * usual},
		"local":                   {prompt: true, want: usual},
		"slow":                    {remote: true, want: usual},
		"most of the budget used": {remote: true, prompt: true, used: limit / 4 * 3, want: usual},
	} {
		s := &sender{total: (&account.Pool{Limit: limit}).Of(nil)}
		s.total.Add(tc.used)
		s.memory.prompt = tc.prompt
		s.win.init(maxInFlight)

		s.noteSource([]kernel.Delivery{{Remote: tc.remote}})
		s.win.observe(size)

		if got := s.win.creditBySize(); got != tc.want {
			t.Errorf("%s: got a credit of %d, want %d", name, got, tc.want)
		}
	}
}
