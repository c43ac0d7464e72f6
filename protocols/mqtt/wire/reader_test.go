package wire

import (
	"bytes"
	"errors"
	"testing"
	"testing/iotest"
)

// TestPull checks that complete packets without a body are removed and that other and
// partial packets stay.
func TestPull(t *testing.T) {
	ping := []byte{Pingreq << 4, 0}
	one, two := []byte{0x30, 3, 0, 1, 'a'}, []byte{0xC0, 1, 0} // a packet with a body does not match
	var in []byte
	for _, p := range [][]byte{ping, one, ping, ping, two, ping, one[:4]} {
		in = append(in, p...)
	}
	r := NewReader(bytes.NewReader(in), 100)
	if _, err := r.Fill(); err != nil {
		t.Fatal(err)
	}

	isPing := func(first byte, body []byte) bool { return first == Pingreq<<4 && len(body) == 0 }
	if n := r.Pull(isPing); n != 4 || r.Buffered() != len(one)+len(two)+4 {
		t.Errorf("Pull removed %d packets and left %d bytes", n, r.Buffered())
	}
	if n := r.Pull(isPing); n != 0 {
		t.Errorf("second Pull removed %d packets, want 0", n)
	}

	for _, want := range [][]byte{one, two} {
		first, body, ok, err := r.Take()
		if err != nil || !ok || first != want[0] || !bytes.Equal(body, want[2:]) {
			t.Errorf("%x %x %v %v", first, body, ok, err)
		}
	}

	if _, _, ok, err := r.Take(); ok || err != nil {
		t.Error(ok, err)
	}
}

// TestReaderBounds checks that an announced length allocates nothing until its bytes
// arrive, and that the buffer shrinks again.
func TestReaderBounds(t *testing.T) {
	r := NewReader(bytes.NewReader(append(AppendVarint([]byte{0x30}, 16<<20-10), make([]byte, 100)...)), 16<<20)
	for {
		if _, _, _, err := r.Take(); err != nil {
			t.Fatal(err)
		}
		if _, err := r.Fill(); err != nil {
			break
		}
	}

	if len(r.buf) > readerLarge {
		t.Errorf("%d bytes of buffer for 100 bytes", len(r.buf))
	}

	var stream []byte
	stream = append(append(stream, AppendVarint([]byte{0x30}, 1<<20)...), make([]byte, 1<<20)...)
	for range shrinkAfter + 3 {
		stream = append(stream, 0xC0, 0)
	}
	r = NewReader(iotest.OneByteReader(bytes.NewReader(stream)), 16<<20)
	for {
		_, _, ok, err := r.Take()
		if err != nil {
			t.Fatal(err)
		}
		if ok {
			continue
		}
		if _, err := r.Fill(); err != nil {
			break
		}
	}

	if len(r.buf) != readerSmall {
		t.Errorf("%d bytes of buffer for pings", len(r.buf))
	}

	for limit, code := range map[int]Code{10: PacketTooLarge} {
		r := NewReader(bytes.NewReader([]byte{0x30, 9}), limit)
		_, _ = r.Fill()
		var e *Error
		if _, _, _, err := r.Take(); !errors.As(err, &e) || e.Code != code {
			t.Errorf("%v", err)
		}
	}
}

func TestPeekDoesNotSizeTheBufferForALargePacket(t *testing.T) {
	const size = 1 << 20
	packet := append(AppendVarint([]byte{Publish << 4}, size), make([]byte, size)...)
	r := NewReader(bytes.NewReader(packet), len(packet))

	var err error
	for err == nil {
		if _, _, _, err = r.Peek(); err == nil {
			_, err = r.Fill()
		}
	}

	if !errors.Is(err, ErrBufferFull) || r.Oversized() {
		t.Errorf("got the error %v and a buffer of %d bytes, want a full buffer of at most %d", err, r.Size(), readerLarge)
	}
}
