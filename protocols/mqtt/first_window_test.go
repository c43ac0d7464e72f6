package mqtt

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// resumed is a session with a window of 20 that has just been resumed.
type resumed struct {
	*peer
	rig *rig
}

func resumeSession(t *testing.T, version byte) resumed {
	r := newRigFor(t, version, Limits{})
	p := r.durable("a", 20)
	p.subscribe(wire.Filter{Name: "t", QoS: 1})
	_ = p.c.Close()
	<-r.session("a").detached

	return resumed{r.durable("a", 20), r}
}

// wantCredit checks how many messages the kernel may deliver for the session's subscription.
func (s resumed) wantCredit(when string, want int) {
	s.t.Helper()
	synctest.Wait()
	m := s.rig.consumer("a", "t")
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.credit != want {
		s.t.Fatalf("credit %s: got %d, want %d", when, m.credit, want)
	}
}

// fillFirstWindow delivers ten messages, and leaves them unacknowledged.
func (s resumed) fillFirstWindow() {
	s.wantCredit("after the CONNACK", firstWindowSize)
	for offset := range int64(firstWindowSize) {
		s.rig.consumer("a", "t").deliver(s.t, offset, false, rec("t", "order", "mq.qos", "1"))
		s.wantMessage()
	}
}

func TestFirstWindowEndsAfterTenSecondsWithoutAcknowledgement(t *testing.T) {
	wiretest.InBothVersions(t, func(t *testing.T, version byte) {
		synctest.Test(t, func(t *testing.T) {
			s := resumeSession(t, version)
			s.fillFirstWindow()

			time.Sleep(10*time.Second - time.Millisecond)
			s.wantCredit("just before ten seconds", 0)
			time.Sleep(time.Millisecond)
			s.wantCredit("after ten seconds", 10)
		})
	})
}

func TestFirstWindowLastsWhileASubscribeIsUnanswered(t *testing.T) {
	wiretest.InBothVersions(t, func(t *testing.T, version byte) {
		synctest.Test(t, func(t *testing.T) {
			s := resumeSession(t, version)
			s.fillFirstWindow()
			s.rig.node.onSubscribe = func() { time.Sleep(15 * time.Second) }

			for _, filter := range []string{"first", "second"} {
				s.subscribe(wire.Filter{Name: filter})
				s.wantCredit("after the SUBACK for "+filter, 0)
			}

			time.Sleep(nextSubscribeTime)
			s.wantCredit("once no SUBSCRIBE follows", 10)
		})
	})
}
