// Package login records the outcome of each attempt to log in, in the same way for all protocols.
//
// An attempt passes several steps, any of which can refuse it: the adapter parses the credentials, the kernel
// checks them, and the connection enters a tenant within its quotas. The adapter passes the first error to the
// Attempt as it is, and only translates it for the client. Nothing else counts a refused connection.
package login

import (
	"context"
	"errors"
	"net"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
)

// Node is the part of broker.Broker that keeps the outcomes.
type Node interface {
	Counters(p kernel.Protocol) *kernel.TrafficCounters
	ClientEvents() *clientevent.Log // may return nil
}

// Undecided reports whether a login has failed with err only because of a passing state of the node or of a login
// service. AMQP and MQTT then close the socket without an answer, as a node that is down would. Common clients reconnect
// after that, but give up after any refusal, even one whose code says that it is temporary.
func Undecided(err error) bool {
	interrupted := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
	return interrupted || kernel.UnavailableOrUnknown(err) || kernel.CodeOf(err) == kernel.CodePressure
}

// Attempt is one attempt of a client to log in, or to renew its login. It belongs to one goroutine.
type Attempt struct {
	node   Node
	tap    *packettrace.Tap
	remote net.Addr
	ended  bool
}

// Begin returns the attempt of the client at remote. tap is the packet trace of its connection.
func Begin(node Node, tap *packettrace.Tap, remote net.Addr) Attempt {
	return Attempt{node: node, tap: tap, remote: remote}
}

// Accept records that the client is connected, unless the attempt has an outcome.
func (a *Attempt) Accept(who clientevent.Client) {
	if !a.ended {
		a.end(who, clientevent.Connected, "", nil)
	}
}

// Refuse records that the client was refused, unless the attempt has an outcome. who is what the client has
// claimed so far, and reason is the text of its event.
//
// The refusal counts once in trivium_connections_refused_total, in the client events, in the audit log and in the
// list of problems. That list classifies it by the kernel.Error that cause wraps; see kernel.RefusalReasonOf.
func (a *Attempt) Refuse(who clientevent.Client, reason string, cause error) {
	if a.ended {
		return
	}

	a.node.Counters(who.Protocol).Refused.Add(1)
	a.end(who, clientevent.LoginRefused, reason, cause)
}

// RefuseRenewal records that a connected client has failed to renew its login, as Attempt.Refuse does.
func RefuseRenewal(node Node, tap *packettrace.Tap, remote net.Addr, who clientevent.Client, cause error) {
	a := Begin(node, tap, remote)
	a.Refuse(who, "re-authentication: "+cause.Error(), cause)
}

func (a *Attempt) end(who clientevent.Client, kind clientevent.Kind, reason string, cause error) {
	a.ended = true
	a.node.ClientEvents().AddWithCause(who, a.remote, kind, reason, cause)
	a.tap.Event(who, a.remote, kind, reason)
}
