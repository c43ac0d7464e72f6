package remote

import (
	"encoding/binary"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// endlessBroker returns a connection that is limited by buffer, from which a client reads numbered
// messages of the given size. read counts them.
func endlessBroker(t *testing.T, buffer *prefetch, size int) (conn net.Conn, read *atomic.Int64) {
	read = new(atomic.Int64)
	client, server := net.Pipe()
	conn = buffer.limit(newLink(client, func() int64 { return 0 }, new(traffic)))

	// Close ends a pause before it closes the socket, so the client may read one more message and sleep.
	// The clock of a bubble stops when its test ends, so the test has to wait for that.
	var running sync.WaitGroup
	t.Cleanup(func() {
		_ = conn.Close()
		running.Wait()
	})

	running.Go(func() {
		for n := uint64(0); binary.Write(server, binary.BigEndian, n) == nil; n++ {
		}
	})

	queued := make(chan int64, 10_000) // as in the client libraries
	running.Go(func() {
		defer close(queued)
		for n := int64(0); binary.Read(conn, binary.BigEndian, &n) == nil; {
			read.Add(1)
			queued <- n
			time.Sleep(time.Microsecond) // lets the other goroutine add it
		}
	})

	running.Go(func() {
		for n := range queued {
			buffer.add(&shovel.Message{Offset: n, View: &kernel.View{Size: size}}, 0)
		}
	})
	return conn, read
}

func TestPrefetchStopsReadingWhenItIsFull(t *testing.T) {
	const count = 1000
	for name, c := range map[string]struct{ size, want int }{
		"large messages":               {prefetchBytes / 4, 4},
		"larger than the limit":        {2 * prefetchBytes, 1},
		"more than the broker's count": {1, count + 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				buffer := newPrefetch(count)
				conn, read := endlessBroker(t, buffer, c.size)
				if err := conn.SetReadDeadline(time.Now().Add(heartbeat)); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)

				if got := read.Load(); got != int64(c.want) {
					t.Errorf("messages read ahead: got %d, want %d", got, c.want)
				}

				for next := int64(0); next < 3*int64(c.want); { // after the deadline
					batch, err := buffer.receive(t.Context(), nil, nil)
					if err != nil {
						t.Fatal(err)
					}
					for _, m := range batch {
						if m.Offset != next {
							t.Fatalf("next message: got %d, want %d", m.Offset, next)
						}
						next++
					}
				}
				time.Sleep(time.Minute) // so that Close has to end a pause
			})
		})
	}
}
