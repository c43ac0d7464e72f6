package retained

import "testing"

func TestRunningReadIsSharedBeyondTheLimit(t *testing.T) {
	reads, finish := largeReads{limit: 8}, make(chan struct{})
	get := func(name string) *largeRead {
		return reads.get(largeKey{name: name}, 10, func(r *largeRead) {
			<-finish
			r.exists = true
		})
	}

	first, second := get("a"), get("b")
	if get("a") != first || get("b") != second {
		t.Error("a running read was started again")
	}

	close(finish)
	<-first.done
	<-second.done
	<-get("c").done
	if reads.bytes != 10 {
		t.Errorf("got %d bytes, want only the newest read", reads.bytes)
	}
}
