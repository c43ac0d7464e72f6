package mqtt

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// shared holds the encoded forms of one live message, so that many subscribers
// cost one encoding for each (version, QoS, retain, identifier). It is kept in
// TransientMessage.Frame. The first subscriber encodes straight into its buffer:
// most messages have one.
type shared struct {
	qos     byte
	retain  bool
	expires int64
	forms   []form
}

type form struct {
	version    byte
	qos        byte
	retain     bool
	identifier uint32
	frame
}

// seenOnce stands in TransientMessage.Frame after the first subscriber.
var seenOnce = new(shared)

// live takes a message for a session-less subscription. It returns false when
// a QoS 1 message finds the buffer full; QoS 0 messages are dropped then.
func (s *sender) live(f *feed, lm *kernel.TransientMessage) bool {
	now := lm.Record.Timestamp
	sh, _ := lm.Frame.(*shared)
	if sh == nil {
		return s.liveFirst(f, lm)
	}
	if sh == seenOnce {
		sh = s.share(lm)
		lm.Frame = sh
	}
	if sh.expires != 0 {
		now = kernel.Millis()
	}
	fm := s.form(sh, f, lm)
	if s.tooLarge(len(fm.bytes)) {
		s.discard(kernel.DiscardTooLarge, lm.Name)
		return true
	}
	if fm.qos == 0 {
		if s.dropLocked(len(fm.bytes), lm.Name) {
			return true
		}
		s.copyFrame(&fm.frame, 0, sh.expires, now)
		return true
	}
	if s.fullLocked(len(fm.bytes)) {
		return false
	}
	if s.win.open() {
		s.copyFrame(&fm.frame, s.win.take(f, fm.qos, 0, 0), sh.expires, now)
		return true
	}
	s.win.park(parked{frame: fm.frame, feed: f, qos: fm.qos, expires: sh.expires})
	return true
}

func (s *sender) liveFirst(f *feed, lm *kernel.TransientMessage) bool {
	m := &s.msg
	m.fromRecord(lm.Record, lm.Name, s.version == wire.V5)
	fr := s.frameOf(f, m)
	size := fr.Size()
	if s.tooLarge(size) {
		s.discard(kernel.DiscardTooLarge, lm.Name)
		return true
	}
	var now int64
	if m.expires != 0 {
		now = kernel.Millis()
	}
	switch {
	case fr.QoS == 0:
		if s.dropLocked(size, lm.Name) {
			return true
		}
		s.append(&fr, m, now)
	case s.fullLocked(size):
		return false
	case s.win.open():
		fr.ID = s.win.take(f, fr.QoS, 0, 0)
		s.append(&fr, m, now)
	default:
		s.win.park(parked{frame: encode(&fr, m), feed: f, qos: fr.QoS, expires: m.expires})
	}
	lm.Frame = seenOnce
	return true
}

// share takes the message apart for sharing.
func (s *sender) share(lm *kernel.TransientMessage) *shared {
	m := &s.msg
	m.fromRecord(lm.Record, lm.Name, false)
	return &shared{qos: m.qos, retain: m.retain, expires: m.expires}
}

// form returns the encoded form for a feed, encoding it if it is the first to
// need it.
func (s *sender) form(sh *shared, f *feed, lm *kernel.TransientMessage) *form {
	want := form{version: s.version, qos: min(f.qos, sh.qos), retain: sh.retain && f.asRetained}
	if s.version == wire.V5 {
		want.identifier = f.identifier
	}
	for i := range sh.forms {
		if h := &sh.forms[i]; h.version == want.version && h.qos == want.qos && h.retain == want.retain && h.identifier == want.identifier {
			return h
		}
	}
	m := &s.msg
	m.fromRecord(lm.Record, lm.Name, s.version == wire.V5)
	fr := s.frameOf(f, m)
	want.frame = encode(&fr, m)
	sh.forms = append(sh.forms, want)
	return &sh.forms[len(sh.forms)-1]
}

// baseBuffer is a subscriber's buffer once three quarters of Limits.OutTotal are in
// use, so that a few stalled clients cannot take the memory of all others.
const baseBuffer = 1 << 20

// liveLimit returns the current size of the subscriber buffer in bytes.
func (s *sender) liveLimit() int {
	if int(s.total.Used()) > s.total.Limit()/4*3 {
		return s.bound(min(s.liveBytes, baseBuffer))
	}
	return s.liveBytes
}

// fits reports whether the subscriber buffer has room for size more bytes. An
// empty buffer takes a message of any size.
func (s *sender) fits(size int) bool {
	used := s.backlog() - s.flushed + s.win.parkedBytes
	return used == 0 || used+size <= s.liveLimit()
}

// dropLocked discards a QoS 0 message if the buffer is full, and reports whether it did.
func (s *sender) dropLocked(size int, topic string) bool {
	if s.fits(size) && s.book(size) {
		return false
	}
	s.discard(kernel.DiscardSlowSubscriber, topic)
	return true
}

// fullLocked reports that a QoS 1 message cannot be taken, and opens a channel
// for its publisher to wait on.
func (s *sender) fullLocked(size int) bool {
	if s.fits(size) {
		if s.book(size) {
			return false
		}
		s.want.live = size
		s.look()
	}
	s.want.size = max(s.want.size, size)
	if s.room == nil {
		s.room = make(chan struct{})
	}
	return true
}
