package mqtt

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// blockedPeer connects a client with a keep alive of 10 s during a disk alarm.
func blockedPeer(t *testing.T, version byte, l Limits) (r *rig, p *peer, endAlarm func()) {
	r = newRigFor(t, version, l)
	r.node.alarms.Disk.On = true
	r.node.onPublish = func(p published) (int, error) {
		if p.by.Alarms().Any() {
			return 0, &kernel.Error{Code: kernel.CodePressure}
		}
		p.done.Completed(p.token, kernel.Result{})
		return 1, nil
	}
	req := r.request("a")
	req.KeepAlive = 10
	req.Will = &wire.Will{Topic: "status", Payload: []byte("offline"), Retain: true}
	p, _ = r.connect(req)

	return r, p, func() {
		r.node.mu.Lock()
		r.node.alarms.Disk.On = false
		r.node.mu.Unlock()
		r.node.last.onAlarm()
	}
}

func TestBlockedPublishWaitsWithoutPolling(t *testing.T) {
	wiretest.InBothVersions(t, testBlockedPublishWaitsWithoutPolling)
}

func testBlockedPublishWaitsWithoutPolling(t *testing.T, version byte) {
	for qos, answer := range map[byte]byte{1: wire.Puback, 2: wire.Pubrec} {
		synctest.Test(t, func(t *testing.T) {
			r, p, endAlarm := blockedPeer(t, version, Limits{})

			p.send(publishPacket(version, qos, 1, "t", "first"))
			p.send(publishPacket(version, qos, 2, "t", "second"))
			for range 100 {
				time.Sleep(10 * time.Second)
				p.quiet()
			}
			endAlarm()

			p.wantAck(answer, 1, wire.Success)
			p.wantAck(answer, 2, wire.Success)
			if got := r.node.messages(); len(got) != 3 || string(got[1].rec.Value) != "first" {
				t.Errorf("attempts with QoS %d: got %+v, want two for the first publish and one for the second", qos, got)
			}
		})
	}
}

func TestBlockedClientGetsPingResponsesWhileItCannotBeRead(t *testing.T) {
	wiretest.InBothVersions(t, testBlockedClientGetsPingResponsesWhileItCannotBeRead)
}

func testBlockedClientGetsPingResponsesWhileItCannotBeRead(t *testing.T, version byte) {
	behind := bytes.Repeat(publishPacket(version, 0, 0, "t", strings.Repeat("x", 1000)), 200)
	for _, size := range []int{1, 1 << 20} {
		synctest.Test(t, func(t *testing.T) {
			_, p, endAlarm := blockedPeer(t, version, Limits{})
			p.send(publishPacket(version, 1, 1, "t", strings.Repeat("x", size)))
			_ = p.c.SetWriteDeadline(time.Time{})
			go func() { _, _ = p.c.Write(behind) }()

			for range 100 {
				begin := time.Now()
				p.want(wire.Pingresp)
				if took := time.Since(begin); took > 3*time.Second {
					t.Fatalf("PINGRESP: got it after %v, want at most 3 s", took)
				}
			}
			endAlarm()

			p.wantAck(wire.Puback, 1, wire.Success)
		})
	}
}

func TestBlockedPublishEndsWithItsConnection(t *testing.T) {
	wiretest.InBothVersions(t, testBlockedPublishEndsWithItsConnection)
}

func testBlockedPublishEndsWithItsConnection(t *testing.T, version byte) {
	for _, c := range []struct {
		name string
		size int
		end  func(*rig, *peer)
		code wire.Code
	}{
		{"silence", 1, func(*rig, *peer) {}, wire.KeepAliveTimeout},
		{"takeover", 1, func(r *rig, _ *peer) { r.session("a").onTakeover() }, wire.SessionTakenOver},
		{"unread takeover", 1 << 20, func(r *rig, _ *peer) { r.session("a").onTakeover() }, wire.SessionTakenOver},
		{"shutdown", 1, func(r *rig, _ *peer) { r.node.last.end(errEnded) }, wire.Success},
		{"failed write", 1 << 20, func(_ *rig, p *peer) { _ = p.c.Close() }, wire.Success},
		{"budget", 100 << 10, func(*rig, *peer) {}, wire.Success},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const budget = 100 << 10
				r, p, _ := blockedPeer(t, version, Limits{BlockedTotal: budget})
				p.send(publishPacket(version, 1, 1, "t", strings.Repeat("x", c.size)))
				synctest.Wait()

				c.end(r, p)

				p.wantEnd(c.code)
				r.wg.Wait()
				if got := r.srv.blocked.free; got != budget {
					t.Errorf("free budget: got %d, want %d", got, budget)
				}
				if got := r.srv.inbound.Used(); got != 0 {
					t.Errorf("input in use: got %d bytes, want 0", got)
				}
			})
		})
	}
}

func TestOneTenantCannotUseUpTheBlockedBudget(t *testing.T) {
	b := blockedBudget{free: 100, held: map[string]int{}}
	for range 100 {
		b.reserve("large", 1)
	}

	if !b.reserve("small", 10) {
		t.Errorf("another tenant got a refusal with %d of 100 bytes free, want a tenth of the budget", b.free)
	}
}

func TestLastQoS0StatusOutlastsAnAlarmBeyondTheBudget(t *testing.T) {
	wiretest.InBothVersions(t, testLastQoS0StatusOutlastsAnAlarmBeyondTheBudget)
}

func testLastQoS0StatusOutlastsAnAlarmBeyondTheBudget(t *testing.T, version byte) {
	synctest.Test(t, func(t *testing.T) {
		r, p, endAlarm := blockedPeer(t, version, Limits{})
		r.srv.blocked.reserve("fleet", r.srv.limits.BlockedTotal)
		p.send(statusPacket(version, 0, "starting"))
		last := `{"state": "online", "details": "` + strings.Repeat("x", 1500) + `"}`
		p.send(statusPacket(version, 0, last))
		p.subscribe(wire.Filter{Name: "commands"})
		synctest.Wait()

		endAlarm()
		synctest.Wait()

		if got := r.node.messages(); len(got) != 1 || string(got[0].rec.Value) != last {
			t.Errorf("publishes: got %+v, want only the last status", got)
		}
		p.quiet()
	})
}

func TestWorkerWithQoS2JobsWaitsBeyondTheBudget(t *testing.T) {
	wiretest.InBothVersions(t, testWorkerWithQoS2JobsWaitsBeyondTheBudget)
}

func testWorkerWithQoS2JobsWaitsBeyondTheBudget(t *testing.T, version byte) {
	synctest.Test(t, func(t *testing.T) {
		r, p, endAlarm := blockedPeer(t, version, Limits{})
		r.srv.blocked.reserve("fleet", r.srv.limits.BlockedTotal)
		p.subscribe(wire.Filter{Name: "$share/g/t", QoS: 2})
		synctest.Wait()
		r.consumer("a", "$share/g/t").deliver(t, 0, false, rec("t", "job", "mq.qos", "2"))
		p.wantPublish("job", 2, 1, false)

		p.send(publishPacket(version, 1, 1, "results", "r"))
		p.quiet()
		endAlarm()

		p.wantAck(wire.Puback, 1, wire.Success)
	})
}

func statusPacket(version, qos byte, status string) []byte {
	packet := publishPacket(version, qos, 1, "status", status)
	packet[0] |= 1 // RETAIN
	return packet
}

// blockedWorker is a blockedPeer that has got two jobs, with the packet IDs 1 and 2.
func blockedWorker(t *testing.T, version, qos byte) (r *rig, p *peer, endAlarm func()) {
	r, p, endAlarm = blockedPeer(t, version, Limits{})
	p.subscribe(wire.Filter{Name: "$share/g/t", QoS: qos})
	synctest.Wait()
	job := rec("t", "job", "mq.qos", "2")
	r.consumer("a", "$share/g/t").deliver(t, 0, false, job, job)
	p.wantPublish("job", qos, 1, false)
	p.wantPublish("job", qos, 2, false)
	return r, p, endAlarm
}

func TestPubrecCountsBehindAnyBlockedPublish(t *testing.T) {
	wiretest.InBothVersions(t, testPubrecCountsBehindAnyBlockedPublish)
}

func testPubrecCountsBehindAnyBlockedPublish(t *testing.T, version byte) {
	synctest.Test(t, func(t *testing.T) {
		r, p, _ := blockedWorker(t, version, 2)
		jobs := r.consumer("a", "$share/g/t")

		p.send(publishPacket(version, 1, 1, "results", "first"))
		p.send(publishPacket(version, 1, 2, "results", "second"))
		p.ack(wire.Pubrec, 1, wire.Success)
		p.wantAck(wire.Pubrel, 1, wire.Success)
		_ = p.c.Close()
		r.wg.Wait()

		if got := jobs.settled; len(got) != 2 || got[0].putBack || !got[1].putBack {
			t.Errorf("settlements: got %+v, want the first job accepted and the second put back", got)
		}
	})
}

func TestPubackCountsUpToTheNextPublish(t *testing.T) {
	wiretest.InBothVersions(t, testPubackCountsUpToTheNextPublish)
}

func testPubackCountsUpToTheNextPublish(t *testing.T, version byte) {
	for _, size := range []int{1, 10 << 10, 1 << 20} {
		synctest.Test(t, func(t *testing.T) {
			r, p, endAlarm := blockedWorker(t, version, 1)
			jobs, first := r.consumer("a", "$share/g/t"), strings.Repeat("x", size)

			p.send(publishPacket(version, 1, 1, "results", first))
			p.ack(wire.Puback, 1, wire.Success)
			p.send(publishPacket(version, 1, 2, "results", "second"))
			p.ack(wire.Puback, 2, wire.Success)
			p.quiet()
			synctest.Wait()

			if got := jobs.settled; len(got) != 1 || got[0].last != got[0].first {
				t.Errorf("settlements behind %d bytes: got %+v, want only the first job", size, got)
			}
			endAlarm()
			p.wantAck(wire.Puback, 1, wire.Success)
			p.wantAck(wire.Puback, 2, wire.Success)
			if got := r.node.messages(); len(got) != 3 || string(got[1].rec.Value) != first || string(got[2].rec.Value) != "second" {
				t.Errorf("publishes behind %d bytes: got %d attempts, want 3 with both messages intact and in order", size, len(got))
			}
		})
	}
}

func TestPubrelDoesNotOvertakeItsBlockedPublish(t *testing.T) {
	wiretest.InBothVersions(t, testPubrelDoesNotOvertakeItsBlockedPublish)
}

func testPubrelDoesNotOvertakeItsBlockedPublish(t *testing.T, version byte) {
	synctest.Test(t, func(t *testing.T) {
		_, p, endAlarm := blockedPeer(t, version, Limits{})

		p.send(publishPacket(version, 2, 1, "t", "m"))
		p.ack(wire.Pubrel, 1, wire.Success)
		p.quiet()
		endAlarm()

		first, _ := p.next()
		second, _ := p.next()
		if min(first, second) != wire.Pubrec<<4 || max(first, second) != wire.Pubcomp<<4 {
			t.Errorf("answers after the alarm: got %#x and %#x, want PUBREC and PUBCOMP", first, second)
		}
	})
}

func TestWillReplacesTheStatusThatAnAlarmLeftStale(t *testing.T) {
	wiretest.InBothVersions(t, testWillReplacesTheStatusThatAnAlarmLeftStale)
}

func testWillReplacesTheStatusThatAnAlarmLeftStale(t *testing.T, version byte) {
	for _, c := range []struct {
		name     string
		last     []byte
		wantWill bool
	}{
		{"status with QoS 0", statusPacket(version, 0, "stopped"), true},
		{"status with QoS 1", statusPacket(version, 1, "stopped"), true},
		{"reading", publishPacket(version, 1, 1, "readings", "21"), false},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, p, endAlarm := blockedPeer(t, version, Limits{})
			endAlarm()
			p.send(statusPacket(version, 0, "online"))
			p.quiet()
			r.node.mu.Lock()
			r.node.alarms.Disk.On = true
			r.node.mu.Unlock()

			p.send(wire.AppendDisconnect(c.last, version, wire.Success, ""))
			synctest.Wait()
			_ = p.c.Close()
			r.wg.Wait()

			all := r.node.messages()
			if got := string(all[len(all)-1].rec.Value) == "offline"; got != c.wantWill {
				t.Errorf("will after a %s and DISCONNECT: got %v, want %v", c.name, got, c.wantWill)
			}
		})
	}
}
