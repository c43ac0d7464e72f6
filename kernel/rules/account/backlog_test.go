package account

import (
	"testing"
	"testing/synctest"
	"time"
)

func hasCome(turn <-chan struct{}) bool {
	select {
	case <-turn:
		return true
	default:
		return false
	}
}

func TestBacklogLetsOneWaiterGoForEachMessageThatLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Backlog
		defer b.Add(maxBacklog)()
		if b.Turn() != nil {
			t.Fatal("a reader waits although the backlog is within its limit")
		}
		remove := b.Add(1 << 20)
		first, second := b.Turn(), b.Turn()

		time.Sleep(backlogPatience / 2)
		if hasCome(first) {
			t.Fatal("a reader goes on although the backlog is over its limit")
		}

		remove()
		if !hasCome(first) || hasCome(second) {
			t.Errorf("the waiters that go are %v and %v, want only the first", hasCome(first), hasCome(second))
		}
		<-second
	})
}

// Neither a message that never leaves nor senders that never finish keep a waiter for long.
func TestBacklogDoesNotWaitForStuckMessagesOrSlowSenders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Backlog
		defer b.Add(2 * maxBacklog)()
		begin := time.Now()

		var last <-chan struct{}
		for range 10_000 {
			last = b.Turn()
		}
		<-last

		if got, want := time.Since(begin), backlogPatience+20*releaseInterval; got > want {
			t.Errorf("the last waiter went after %v, want at most %v", got, want)
		}
	})
}
