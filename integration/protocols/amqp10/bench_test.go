package amqp10

import (
	"flag"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	amqp "github.com/Azure/go-amqp"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var baseline = flag.String("baseline", "", "the binary with which BenchmarkRoundTrip compares")

// BenchmarkRoundTrip compares the rate of one sender with that on another binary, over a link that has a
// round trip and no limit of bandwidth. It reports the medians of alternating runs.
func BenchmarkRoundTrip(b *testing.B) {
	if *baseline == "" {
		b.Skip("needs -baseline")
	}
	const runs = 5
	brokers := []*harness.Broker{harness.Start(b), harness.StartBinary(b, *baseline)}

	for _, roundTrip := range []time.Duration{0, 30 * time.Millisecond} {
		for _, size := range []int{100, 10_000, 100_000} {
			b.Run(fmt.Sprintf("%v/%dB", roundTrip, size), func(b *testing.B) {
				var rates [2][]float64
				for range runs {
					for i, broker := range brokers {
						rates[i] = append(rates[i], sendRate(b, broker, roundTrip, size))
					}
				}

				slices.Sort(rates[0])
				slices.Sort(rates[1])
				b.ReportMetric(rates[0][runs/2], "msg/s")
				b.ReportMetric(rates[0][runs/2]/rates[1][runs/2], "ratio")
			})
		}
	}
}

// sendRate returns the messages a second of a sender that does not wait for outcomes. No queue
// stores them, so that the disk does not hide a limit of the protocol.
func sendRate(b *testing.B, broker *harness.Broker, roundTrip time.Duration, size int) float64 {
	const duration = 2 * time.Second
	socket, err := net.Dial("tcp", broker.AMQP)
	harness.Must(b, err)
	defer socket.Close()
	if roundTrip > 0 {
		socket = newDelayedConn(socket, roundTrip)
	}

	conn, err := amqp.NewConn(b.Context(), socket, &amqp.ConnOptions{SASLType: amqp.SASLTypePlain("guest", "guest")})
	harness.Must(b, err)
	session, err := conn.NewSession(b.Context(), nil)
	harness.Must(b, err)
	s, err := session.NewSender(b.Context(), "/exchanges/amq.direct/nobody", nil)
	harness.Must(b, err)

	m, sent, begin := amqp.NewMessage(make([]byte, size)), 0, time.Now()
	var last amqp.SendReceipt
	for ; time.Since(begin) < duration; sent++ {
		last, err = s.SendWithReceipt(b.Context(), m, nil)
		harness.Must(b, err)
	}

	_, err = last.Wait(b.Context())
	harness.Must(b, err)
	return float64(sent) / time.Since(begin).Seconds()
}

// delayedConn delays what is read from a connection, which gives it that round trip.
type delayedConn struct {
	net.Conn
	chunks chan chunk
	unread []byte
}

type chunk struct {
	due  time.Time
	data []byte
}

func newDelayedConn(nc net.Conn, delay time.Duration) *delayedConn {
	c := &delayedConn{Conn: nc, chunks: make(chan chunk, 1<<16)}
	go func() {
		defer close(c.chunks)
		buffer := make([]byte, 64<<10)
		for n, err := nc.Read(buffer); err == nil; n, err = nc.Read(buffer) {
			c.chunks <- chunk{time.Now().Add(delay), slices.Clone(buffer[:n])}
		}
	}()
	return c
}

func (c *delayedConn) Read(b []byte) (int, error) {
	if len(c.unread) == 0 {
		next, ok := <-c.chunks
		if !ok {
			return 0, net.ErrClosed
		}
		<-time.After(time.Until(next.due))
		c.unread = next.data
	}

	n := copy(b, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}
