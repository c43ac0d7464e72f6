// Package rpc sends gRPC calls to the leader of a Raft group or to a process.
//
// A service is registered at a kernel.Location for as long as this node serves it, and called
// through a generated client on [Router.At]. Calls within a node skip the network. A new
// operation therefore needs a message, a handler and a caller, and no transport code.
package rpc

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// Timeout bounds a call whose context has no deadline, including its retries. See WithTimeout.
	Timeout = 30 * time.Second
	// MaxMessage is the largest request or response in bytes.
	MaxMessage = 96 << 20

	retryMin = 2 * time.Millisecond
	retryMax = 100 * time.Millisecond

	locationKey = "trivium-location"
)

// ErrNotLeader means that a node does not serve the location, and that the request had no effect.
// Handlers may return it too; the call is then repeated at the current leader.
var ErrNotLeader error = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "this node is not the leader"}

// ErrMoved means that a split has moved what the request names to another data group, and that the
// request had no effect. The call is not repeated; the caller must look up the new location. Compare it
// with errors.Is.
var ErrMoved error = &kernel.Error{Code: kernel.CodeUnavailable, Cause: kernel.CauseMoved, Detail: "it has moved to another data group"}

// ErrGone means that the process that was called has ended.
var ErrGone error = &kernel.Error{Code: kernel.CodeDropped, Cause: kernel.CauseGone, Detail: "the node has restarted or left the cluster"}

// Cluster tells a Router where to send calls. It must be safe for concurrent use.
type Cluster interface {
	// Locate returns the Raft ID of the node that serves l, or "" if that is unknown. gone is
	// set for a process that has ended, and for a data group that was deleted.
	Locate(l kernel.Location) (node string, gone bool)
	// WillServe reports whether this node has just been elected to serve l, so that its services are about to be
	// registered. It is true only for a short time.
	WillServe(l kernel.Location) bool
	// Changed returns a channel that is closed when an answer of Locate may have changed.
	Changed() <-chan struct{}
	// Conn returns a shared connection to another node. ctx limits only the wait for it.
	Conn(ctx context.Context, node string) (grpc.ClientConnInterface, error)
}

// Router holds a node's services and routes its calls. It is safe for concurrent use.
type Router struct {
	self    string
	cluster Cluster

	mu       sync.RWMutex
	services map[serviceKey]*service
}

type serviceKey struct {
	location kernel.Location
	name     string
}

type service struct {
	ctx  context.Context
	desc *grpc.ServiceDesc
	impl any
}

// NewRouter returns the router of the node with the Raft ID self.
func NewRouter(self string, c Cluster) *Router {
	return &Router{self: self, cluster: c, services: make(map[serviceKey]*service)}
}

// Register serves a service at l until ctx ends, which also cancels its running handlers.
// Handlers return kernel errors, which reach the caller unchanged.
func (r *Router) Register(ctx context.Context, l kernel.Location, desc *grpc.ServiceDesc, impl any) {
	key, s := serviceKey{l, desc.ServiceName}, &service{ctx, desc, impl}
	r.mu.Lock()
	defer r.mu.Unlock()

	if ctx.Err() != nil { // a service whose Raft term has ended must not replace the service of a later term
		return
	}
	r.services[key] = s
	context.AfterFunc(ctx, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.services[key] == s {
			delete(r.services, key)
		}
	})
}

// find returns the service of a full method name, or nil, and the name within that service.
func (r *Router) find(l kernel.Location, method string) (*service, string) {
	name, method, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/")
	r.mu.RLock()
	defer r.mu.RUnlock()
	if s := r.services[serviceKey{l, name}]; s != nil && s.ctx.Err() == nil {
		return s, method
	}
	return nil, method
}

// await is like find, but waits for the services of a new leader. Other nodes learn of that leader before it can serve,
// and a refusal would cost them a round trip.
func (r *Router) await(ctx context.Context, l kernel.Location, method string) (*service, string) {
	for {
		s, name := r.find(l, method)
		if s != nil || !r.cluster.WillServe(l) || !wakeup.Sleep(ctx, retryMin) {
			return s, name
		}
	}
}

// call runs a unary handler.
func (s *service) call(ctx context.Context, method string, decode func(any) error) (any, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	for i := range s.desc.Methods {
		if m := &s.desc.Methods[i]; m.MethodName == method {
			reply, err := m.Handler(s.impl, ctx, decode, nil)
			if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
				err = unknown(err)
			}
			return reply, err
		}
	}
	return nil, kernel.NewError(kernel.CodeNotImplemented, "unknown method %s of %s", method, s.desc.ServiceName)
}

// Handle serves a call from another node. It is the unknown-service handler of the gRPC server.
func (r *Router) Handle(_ any, stream grpc.ServerStream) error {
	return encodeError(r.handle(stream))
}

func (r *Router) handle(stream grpc.ServerStream) error {
	ctx := stream.Context()
	full, _ := grpc.MethodFromServerStream(stream)
	values := metadata.ValueFromIncomingContext(ctx, locationKey)
	if len(values) != 1 {
		return kernel.NewError(kernel.CodeInvalid, "the call names no location")
	}

	n, err := strconv.ParseUint(values[0], 16, 64)
	if err != nil {
		return kernel.NewError(kernel.CodeInvalid, "invalid location: %v", err)
	}

	s, method := r.await(ctx, kernel.Location{Group: uint32(n >> 32), Process: kernel.ProcessID(n)}, full)
	if s == nil {
		return ErrNotLeader
	}

	for i := range s.desc.Streams {
		if d := &s.desc.Streams[i]; d.StreamName == method {
			return d.Handler(s.impl, stream)
		}
	}

	reply, err := s.call(ctx, method, stream.RecvMsg)
	if err != nil {
		return err
	}
	return stream.SendMsg(reply)
}

// Locate is Cluster.Locate. local reports whether the node is this one.
func (r *Router) Locate(l kernel.Location) (node string, local, gone bool) {
	node, gone = r.cluster.Locate(l)
	return node, node == r.self, gone
}

// Changed is Cluster.Changed.
func (r *Router) Changed() <-chan struct{} { return r.cluster.Changed() }

// At returns a connection for generated clients that sends each call to the node that serves l.
//
// A unary call waits for a leader. It is repeated after CodeUnavailable and, unless it has the
// option Once, after CodeUnknown, so its handler must be idempotent. When its context ends it
// returns CodeUnknown if any attempt may have had an effect, and CodeUnavailable otherwise.
//
// A stream makes one attempt, only to another node, and is canceled when that node no longer
// serves l. Pass its errors to Error.
func (r *Router) At(l kernel.Location) grpc.ClientConnInterface { return conn{r, l} }

// Once is a call option that prevents a retry after an unknown outcome.
var Once grpc.CallOption = once{}

type once struct{ grpc.EmptyCallOption }

// WithTimeout is a call option that replaces Timeout. Unlike a context deadline, the timeout does not fail a large
// request or response that is still being transferred over a slow network; see Watchdog. If the transfer of a response
// stalls, the connection ends, and the call fails.
func WithTimeout(d time.Duration) grpc.CallOption { return timeoutOption{timeout: d} }

type timeoutOption struct {
	grpc.EmptyCallOption
	timeout time.Duration
}

// timeoutOf returns the timeout of a call, or 0 if only the deadline of ctx limits it.
func timeoutOf(ctx context.Context, opts []grpc.CallOption) time.Duration {
	for _, o := range opts {
		if o, ok := o.(timeoutOption); ok {
			return o.timeout
		}
	}
	if _, ok := ctx.Deadline(); ok {
		return 0
	}
	return Timeout
}

type conn struct {
	*Router
	location kernel.Location
}

// Invoke implements grpc.ClientConnInterface.
func (c conn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	var watchdog *Watchdog
	if timeout := timeoutOf(ctx, opts); timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()

		size := proto.Size(req.(proto.Message)) // now, because the caller may change req after the call
		watchdog = StartWatchdog(timeout, func() int { return size }, cancel)
		defer watchdog.Stop()
	}

	var uncertain error
	retry := wakeup.Backoff{Min: retryMin, Max: retryMax}
	for {
		changed := c.Changed()
		err := c.attempt(ctx, method, req.(proto.Message), reply.(proto.Message), watchdog)
		if err == nil || !kernel.UnavailableOrUnknown(err) || errors.Is(err, ErrMoved) {
			return err
		}

		if kernel.CodeOf(err) == kernel.CodeUnknown {
			uncertain = err
			for _, o := range opts {
				if o == Once {
					return err
				}
			}
		}

		select {
		case <-changed:
		case <-time.After(retry.Next()):
		case <-ctx.Done():
		}

		switch {
		case ctx.Err() == nil:
		case uncertain != nil:
			return uncertain
		case err == ErrNotLeader:
			return kernel.NewError(kernel.CodeUnavailable, "%v has no leader", c.location)
		default:
			return err
		}
	}
}

// attempt makes one call. watchdog may be nil.
func (c conn) attempt(ctx context.Context, method string, req, reply proto.Message, watchdog *Watchdog) error {
	if s, name := c.find(c.location, method); s != nil {
		out, err := s.call(ctx, name, func(in any) error {
			proto.Merge(in.(proto.Message), req)
			return nil
		})
		if err == nil {
			proto.Merge(reply, out.(proto.Message))
		}
		return err
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	ctx, remote, err := c.dial(ctx)
	if err != nil {
		return err
	}
	if watchdog == nil {
		return Error(remote.Invoke(ctx, method, req, reply))
	}
	return Error(invokeWatched(ctx, remote, method, req, reply, watchdog))
}

// invokeWatched makes a unary call, and stops the watchdog while the response arrives. gRPC sends the header
// of a response when the handler has returned, and a failed call has none.
func invokeWatched(
	ctx context.Context,
	remote grpc.ClientConnInterface,
	method string,
	req, reply proto.Message,
	watchdog *Watchdog,
) error {
	stream, err := remote.NewStream(ctx, &grpc.StreamDesc{}, method)
	if err != nil {
		return err
	}

	watchdog.Watch(stream)
	if err := stream.SendMsg(req); err != nil {
		return err
	}

	if header, _ := stream.Header(); header != nil { // if Header fails, RecvMsg returns the error
		watchdog.Stop()
		defer watchdog.Reset()
	}
	return stream.RecvMsg(reply)
}

// NewStream implements grpc.ClientConnInterface. The caller must cancel ctx when it is done.
func (c conn) NewStream(
	ctx context.Context,
	desc *grpc.StreamDesc,
	method string,
	opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	ctx, remote, err := c.dial(ctx)
	if err != nil {
		return nil, err
	}
	s, err := remote.NewStream(ctx, desc, method, opts...)
	if err != nil {
		return nil, kernel.NewError(kernel.CodeUnavailable, "failed to reach %v: %v", c.location, err)
	}
	return s, nil
}

// handoverWait is how long calls to a former leader may continue. A leader that has transferred its leadership
// still answers those calls, but a leader that has failed never does.
const handoverWait = 200 * time.Millisecond

// dial connects to the node that serves the location. The returned context names the location
// and ends when another node serves it, because a paused node would never answer. The wait for a connection ends
// without handoverWait, because nothing has been sent yet.
func (c conn) dial(ctx context.Context) (context.Context, grpc.ClientConnInterface, error) {
	changed := c.Changed()
	node, local, gone := c.Locate(c.location)
	switch {
	case gone:
		return nil, nil, ErrGone
	case local || node == "":
		return nil, nil, ErrNotLeader
	}

	ctx, cancel := context.WithCancel(ctx)
	connecting, stopConnecting := context.WithCancel(ctx)
	defer stopConnecting()
	go func() {
		defer cancel()
		for moved := false; !moved; {
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
			changed = c.Changed()
			now, gone := c.cluster.Locate(c.location)
			moved = gone || (now != "" && now != node)
		}

		stopConnecting()
		wakeup.Sleep(ctx, handoverWait)
	}()

	remote, err := c.cluster.Conn(connecting, node)
	if err != nil {
		return nil, nil, kernel.NewError(kernel.CodeUnavailable, "failed to reach %v: %v", c.location, err)
	}
	n := uint64(c.location.Group)<<32 | uint64(c.location.Process)
	return metadata.NewOutgoingContext(ctx, metadata.Pairs(locationKey, strconv.FormatUint(n, 16))), remote, nil
}

func unknown(cause any) error {
	return &kernel.Error{Code: kernel.CodeUnknown, Detail: fmt.Sprintf("the outcome is unknown: %v", cause)}
}

// encodeError converts a handler's error to a gRPC status.
func encodeError(err error) error {
	if _, isStatus := status.FromError(err); isStatus { // nil, or a failure of the stream
		return err
	}
	if err == ErrNotLeader {
		return status.Error(codes.FailedPrecondition, "")
	}
	s, _ := status.New(codes.Aborted, "").WithDetails(kernelpb.NewError(err)) // fails only for codes.OK
	return s.Err()
}

// Error converts an error of a gRPC stream to the handler's kernel error. A broken or ended
// stream gives CodeUnknown.
func Error(err error) error {
	if _, ok := errors.AsType[*kernel.Error](err); ok || err == nil {
		return err
	}

	s := status.Convert(err)
	for _, d := range s.Details() {
		if e, ok := d.(*kernelpb.Error); ok {
			return e.Err()
		}
	}

	switch s.Code() {
	case codes.FailedPrecondition:
		return ErrNotLeader
	case codes.ResourceExhausted:
		return kernel.NewError(kernel.CodeTooLarge, "%s", s.Message())
	}
	return unknown(s.Message())
}
