package mqtt

import "time"

// Many applications subscribe in the callback that reports a connection, and wait there for the SUBACK. Paho for Java
// queues ten messages behind that callback, and stops reading at the eleventh. If a resumed session sent its backlog
// with the full window, the client would never read its SUBACK.
//
// A resumed session therefore begins with a window of ten, which is the window of RabbitMQ. Paho queues a QoS 2 message
// when its PUBREL arrives, so the PUBRELs that are sent again count against this first window too.
//
// The first window ends with the first PUBACK or PUBCOMP, which shows that the application takes messages. A PUBCOMP for
// a PUBREL of an earlier connection does not show that: if the application has already had the message, the library
// answers by itself. The first window also ends after firstWindowTime, so that a client that acknowledges only in larger
// batches does not stall. It does not end that way while a SUBSCRIBE is unanswered.

const (
	firstWindowSize = 10
	firstWindowTime = 10 * time.Second
	// nextSubscribeTime extends the first window after a SUBSCRIBE that has outlasted firstWindowTime, because the
	// application may subscribe to its filters one at a time.
	nextSubscribeTime = time.Second
)

// firstWindowTimer ends the first window of a client that sends no acknowledgement. sender.mu guards it.
type firstWindowTimer struct {
	timer   *time.Timer // nil unless the first window lasts
	overdue bool        // the timer has fired during the SUBSCRIBE that is in progress
}

// beginFirstWindow reduces the window of a resumed session, before anything is sent.
func (w *window) beginFirstWindow() { w.quota = min(w.fullQuota, firstWindowSize) }

func (w *window) inFirstWindow() bool { return w.quota < w.fullQuota }

// startFirstWindowTimer is called once the session is resumed, because the reader sees no SUBSCRIBE before that. The
// caller holds mu.
func (s *sender) startFirstWindowTimer() {
	if s.win.inFirstWindow() && !s.closed {
		s.firstWindow.timer = time.AfterFunc(firstWindowTime, s.firstWindowTimedOut)
	}
}

func (s *sender) firstWindowTimedOut() {
	s.mu.Lock()
	lasts := s.firstWindow.timer != nil
	s.firstWindow.overdue = lasts && s.win.subscribing
	ends := lasts && !s.win.subscribing
	if ends {
		s.endFirstWindow()
	}
	s.mu.Unlock()

	if ends {
		s.conn.replenish()
	}
}

// endFirstWindow opens the full window, if that has not happened yet. The caller holds mu, and must call conn.replenish.
func (s *sender) endFirstWindow() {
	s.win.quota = s.win.fullQuota
	s.firstWindow.stop()
}

// withholdsPubrel reports whether the first window has no room for the next PUBREL. The caller holds mu.
func (s *sender) withholdsPubrel() bool {
	w := &s.win
	unanswered := w.inFlight - len(w.due) - len(s.pubrelOrder)
	return w.inFirstWindow() && unanswered >= w.quota
}

// subscribeAnswered restarts the timer if it has fired during the SUBSCRIBE.
func (t *firstWindowTimer) subscribeAnswered() {
	if t.overdue {
		t.overdue = false
		t.timer.Reset(nextSubscribeTime)
	}
}

func (t *firstWindowTimer) stop() {
	if t.timer != nil {
		t.timer.Stop()
		*t = firstWindowTimer{}
	}
}
