package rpc

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
)

var group = kernel.Location{Group: 1}

// testCluster has the nodes a, b and c, and one group.
type testCluster struct {
	routers map[string]*Router
	conns   map[string]*grpc.ClientConn

	mu      sync.Mutex
	leader  string
	changed chan struct{}

	isElecting atomic.Bool
	asked      atomic.Int32 // calls of WillServe
}

func newCluster(t *testing.T) *testCluster {
	c := &testCluster{routers: map[string]*Router{}, conns: map[string]*grpc.ClientConn{}, changed: make(chan struct{})}
	for _, node := range []string{"a", "b", "c"} {
		c.routers[node] = NewRouter(node, c)
		l, server := bufconn.Listen(1<<16), grpc.NewServer(grpc.UnknownServiceHandler(c.routers[node].Handle))
		go func() { _ = server.Serve(l) }()
		conn, err := grpc.NewClient("passthrough:///"+node, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return l.Dial() }))
		if err != nil {
			t.Fatal(err)
		}
		c.conns[node] = conn
		t.Cleanup(func() {
			_ = conn.Close()
			server.Stop()
		})
	}
	return c
}

func (c *testCluster) Locate(l kernel.Location) (string, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leader, l.IsProcess()
}

func (c *testCluster) WillServe(kernel.Location) bool {
	c.asked.Add(1)
	return c.isElecting.Load()
}

func (c *testCluster) Changed() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed
}

func (c *testCluster) Conn(_ context.Context, node string) (grpc.ClientConnInterface, error) {
	return c.conns[node], nil
}

// lead makes node the leader, which answers calls with handle.
func (c *testCluster) lead(ctx context.Context, node string, handle func(context.Context) error) {
	if node != "" {
		c.routers[node].Register(ctx, group, &grpc_health_v1.Health_ServiceDesc, testService{handle: handle})
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leader = node
	close(c.changed)
	c.changed = make(chan struct{})
}

// call calls the group from node a.
func (c *testCluster) call(ctx context.Context, at kernel.Location, opts ...grpc.CallOption) error {
	_, err := grpc_health_v1.NewHealthClient(c.routers["a"].At(at)).Check(ctx, &grpc_health_v1.HealthCheckRequest{}, opts...)
	return err
}

type testService struct {
	grpc_health_v1.UnimplementedHealthServer
	handle func(context.Context) error
}

func (s testService) Check(
	ctx context.Context,
	_ *grpc_health_v1.HealthCheckRequest,
) (*grpc_health_v1.HealthCheckResponse, error) {
	return &grpc_health_v1.HealthCheckResponse{}, s.handle(ctx)
}

func TestErrorsReachTheCaller(t *testing.T) {
	want := kernel.Errorf(kernel.CodeNotFound, "queue", "not UTF-8: \xff", "no queue '\xff'")
	for _, leader := range []string{"a", "b"} {
		c := newCluster(t)
		c.lead(t.Context(), leader, func(context.Context) error { return want })
		if got, _ := errors.AsType[*kernel.Error](c.call(t.Context(), group)); got == nil || *got != *want {
			t.Errorf("error from leader %s: got %v, want %v", leader, got, want)
		}
	}
}

// TestCallLeavesPausedLeader checks that a call to a leader that never answers is repeated at
// the next one, unless it has the option Once.
func TestCallLeavesPausedLeader(t *testing.T) {
	for _, once := range []bool{false, true} {
		c := newCluster(t)
		var repeats atomic.Int32
		c.lead(t.Context(), "b", func(ctx context.Context) error {
			c.lead(t.Context(), "c", func(context.Context) error {
				repeats.Add(1)
				return nil
			})
			<-ctx.Done()
			return nil
		})

		if !once {
			if err := c.call(t.Context(), group); err != nil || repeats.Load() != 1 {
				t.Errorf("got error %v and %d calls at the next leader, want none and 1", err, repeats.Load())
			}
		} else if err := c.call(t.Context(), group, Once); kernel.CodeOf(err) != kernel.CodeUnknown || repeats.Load() != 0 {
			t.Errorf("with Once: got error %v and %d calls at the next leader, want an unknown outcome and 0",
				err, repeats.Load())
		}
	}
}

// unreachableCluster never connects to another node.
type unreachableCluster struct{ *testCluster }

func (unreachableCluster) Conn(ctx context.Context, _ string) (grpc.ClientConnInterface, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestCallStopsConnectingToAFormerLeaderAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{leader: "b", changed: make(chan struct{})}
		c.routers = map[string]*Router{"a": NewRouter("a", unreachableCluster{c})}
		result := make(chan error, 1)
		go func() { result <- c.call(t.Context(), group, Once) }()
		synctest.Wait()

		c.lead(t.Context(), "a", func(context.Context) error { return nil })
		synctest.Wait() // no timer fires meanwhile
		if len(result) == 0 {
			t.Error("the call still waits for the former leader, want it answered by the new one")
		}
		if err := <-result; err != nil {
			t.Errorf("call = %v, want no error", err)
		}
	})
}

func TestCallWithoutLeader(t *testing.T) {
	c := newCluster(t)
	term, end := context.WithCancel(t.Context())
	c.lead(term, "b", func(context.Context) error { return nil })
	if err := c.call(t.Context(), group); err != nil {
		t.Fatal(err)
	}
	end()

	if err := c.routers["a"].At(group).(conn).attempt(t.Context(), grpc_health_v1.Health_Check_FullMethodName,
		&grpc_health_v1.HealthCheckRequest{}, &grpc_health_v1.HealthCheckResponse{}, nil); err != ErrNotLeader {
		t.Errorf("call after the term has ended: got %v, want %v", err, ErrNotLeader)
	}

	c.lead(term, "", nil)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if err := c.call(ctx, group); kernel.CodeOf(err) != kernel.CodeUnavailable {
		t.Errorf("call that finds no leader: got %v, want CodeUnavailable", err)
	}
	if err := c.call(t.Context(), kernel.Location{Process: 7}); err != ErrGone {
		t.Errorf("call to an ended process: got %v, want %v", err, ErrGone)
	}
}

func TestNewLeaderHoldsAStreamUntilItServes(t *testing.T) {
	for _, serves := range []bool{true, false} {
		c := newCluster(t)
		c.leader = "b"
		c.isElecting.Store(true)
		stream, err := grpc_health_v1.NewHealthClient(c.routers["a"].At(group)).Watch(t.Context(), &grpc_health_v1.HealthCheckRequest{})
		if err != nil {
			t.Fatal(err)
		}
		wait.Above(t, "how often the new leader has looked for its service", 1, c.asked.Load)

		if serves {
			c.lead(t.Context(), "b", nil)
		} else {
			c.isElecting.Store(false)
		}

		if _, err := stream.Recv(); (Error(err) != ErrNotLeader) != serves {
			t.Errorf("the leader serves: %t; got %v, want a refusal only otherwise", serves, err)
		}
	}
}
