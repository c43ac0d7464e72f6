package rpc

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/trivium-mq/trivium/kernel"
)

// steadyMeter delivers bytes at a constant rate until a time.
type steadyMeter struct {
	rate       float64 // bytes per second
	begin, end time.Time
}

func (m steadyMeter) Delivered() uint64 {
	return uint64(m.rate * min(time.Since(m.begin), m.end.Sub(m.begin)).Seconds())
}

func TestWatchdogWaitsOnlyForAMovingRequest(t *testing.T) {
	const timeout = 4 * time.Second
	for name, c := range map[string]struct {
		size   int
		rate   float64
		moves  time.Duration
		expiry time.Duration
	}{
		"small request on a busy link": {size: 100, rate: 1 << 30, moves: time.Hour, expiry: timeout},
		"large request on a dead link": {size: 16 << 20, expiry: timeout},
		"link stops":                   {size: 16 << 20, rate: 1 << 20, moves: 10 * time.Second, expiry: 4 * timeout},
		"no answer on a busy link":     {size: 10 * minRate, rate: 1 << 30, moves: time.Hour, expiry: 3 * timeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			begin, expired := time.Now(), make(chan struct{})
			w := StartWatchdog(timeout, func() int { return c.size }, func() { close(expired) })
			w.mu.Lock()
			w.meter = steadyMeter{rate: c.rate, begin: begin, end: begin.Add(c.moves)}
			w.mu.Unlock()

			<-expired

			if got := time.Since(begin); got != c.expiry {
				t.Errorf("%s: expired after %v, want %v", name, got, c.expiry)
			}
		})
	}
}

// narrowConn reads 16 KiB a second.
type narrowConn struct{ net.Conn }

func (c narrowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 1<<10)])
	time.Sleep(time.Duration(n) * time.Second / (16 << 10)) // synctest fake time
	return n, err
}

func TestTimeoutSparesAResponseThatIsArriving(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hangs atomic.Bool
		large := strings.Repeat("x", 1<<20)
		listener := bufconn.Listen(1 << 10)
		server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
			if hangs.Load() {
				<-stream.Context().Done()
			}
			return stream.SendMsg(wrapperspb.String(large))
		}))

		go func() { _ = server.Serve(listener) }()
		defer server.Stop()

		dial := func(context.Context, string) (net.Conn, error) {
			c, err := listener.Dial()
			return narrowConn{c}, err
		}

		conn, err := grpc.NewClient("passthrough:///b",
			grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(dial))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		leader := NewRouter("a", &testCluster{leader: "b", conns: map[string]*grpc.ClientConn{"b": conn}}).At(group)

		var reply wrapperspb.StringValue
		err = leader.Invoke(t.Context(), "/any.Service/Method", wrapperspb.String(""), &reply, WithTimeout(5*time.Second))
		if err != nil || reply.Value != large {
			t.Errorf("response that takes a minute: got %d bytes and error %v, want %d bytes", len(reply.Value), err, len(large))
		}

		hangs.Store(true)
		begin := time.Now()
		err = leader.Invoke(t.Context(), "/any.Service/Method", wrapperspb.String(""), &reply, WithTimeout(5*time.Second))
		if took := time.Since(begin); kernel.CodeOf(err) != kernel.CodeUnknown || took != 5*time.Second {
			t.Errorf("no response: got error %v after %v, want an unknown outcome after 5s", err, took)
		}
	})
}
