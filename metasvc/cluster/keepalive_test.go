package cluster

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestConnectionIsClosedOnlyWhenItsPeerIsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		c := newWatchedConn(near)

		start, answers := time.Now(), 10
		go c.watch(dialerPatience, func() bool {
			if answers > 0 {
				answers--
				_, _ = far.Write([]byte{0})
				synctest.Wait()
			}
			return true
		})

		n, _ := io.Copy(io.Discard, c)
		if took := time.Since(start); n != 10 || took > (11+dialerPatience)*pingInterval {
			t.Errorf("the connection was closed after %d answers and %v, want 10 answers and then %d intervals",
				n, took, dialerPatience)
		}
	})
}
