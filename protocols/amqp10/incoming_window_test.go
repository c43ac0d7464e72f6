package amqp10

import (
	"math"
	"testing"
)

const (
	testBuffer   = 4 << 20
	testMaxFrame = 128 << 10
)

// warmWindow returns a window that has had 5,000 frames of size bytes, pause milliseconds apart. Their
// numbers wrap around.
func warmWindow(t *testing.T, size int, pause float64) *incomingWindow {
	w := &incomingWindow{}
	w.open(math.MaxUint32-100, testBuffer, 1<<30, testMaxFrame)

	for i := range 5000 {
		w.received(size, int64(float64(i)*pause))
		w.renew()
		if _, left := w.state(); left == 0 || !w.allowed() {
			t.Fatalf("after %d frames of %d bytes: got a closed window, want an open one", i+1, size)
		}
	}
	return w
}

func TestWindowHasTheBytesOfTheBuffer(t *testing.T) {
	for _, size := range []int{2000, 10_000, testMaxFrame} {
		_, left := warmWindow(t, size, 100).state()
		if got := int(left) * size; got < testBuffer/2 || got > testBuffer {
			t.Errorf("window for frames of %d bytes: got %d bytes, want half of %d or more", size, got, testBuffer)
		}
	}
}

func TestWindowOfAFastSessionCoversARoundTrip(t *testing.T) {
	const size, pause, roundTrip = 100_000, 0.25, 30 // 400 MB a second
	if _, left := warmWindow(t, size, pause).state(); left < roundTrip/pause {
		t.Errorf("got a window of %d frames, want at least %v", left, roundTrip/pause)
	}
}

func TestWindowIsTakenBackOnlyIfFramesGrow(t *testing.T) {
	for _, tc := range []struct {
		before, held int
		want         bool
	}{{100, 100, false}, {testMaxFrame, testMaxFrame, false}, {100, testMaxFrame, true}} {
		w := warmWindow(t, tc.before, 100)
		held, closed := 0, false
		for _, left := w.state(); left > 0; _, left = w.state() {
			w.received(tc.held, 0)
			held += tc.held
			closed = w.closeIfOverrun(held)
		}

		w.received(tc.held, 0)
		if closed != tc.want || w.allowed() != tc.want || held > testBuffer+testMaxFrame {
			t.Errorf("frames of %d, then %d bytes: got taken back=%v, "+
				"one more allowed=%v and %d bytes held, want %v, %[6]v and at most the buffer",
				tc.before, tc.held, closed, w.allowed(), held, tc.want)
		}
	}
}
