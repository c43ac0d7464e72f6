package mqtt

import (
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/kernel/rules/attempts"
)

// Two clients with one client ID take the session from each other forever. One device on a bad link also takes its
// session over at each reconnect, from a connection that it has abandoned. The difference is at the old connection:
// a rival is still there, and answers the broker's close with its own. Only such takeovers count as attempts.
//
// A device may also close its old connection as soon as the new one is accepted, which looks like an answer. Before
// a series of takeovers is reported, the old connection is therefore closed first, while the new one still waits for
// the session. That delays a single device once by linger, and ends its series.

// takeoverWatch judges the end of one connection. The zero value does nothing.
type takeoverWatch struct {
	c        *conn
	log      *attempts.Log // nil unless the session was taken over
	lingered bool          // beforeDetach has called lingerClose
}

// watchTakeover is called when the connection has ended. An end for another reason than a takeover also ends the series.
func (c *conn) watchTakeover() takeoverWatch {
	events := c.server.node.ClientEvents()
	if !c.connected || events == nil {
		return takeoverWatch{}
	}

	if c.cleanDisconnect || *c.reason.Load() != session.ReasonTakenOver {
		events.Attempts.Complete(c.takeoverKey())
		return takeoverWatch{}
	}
	return takeoverWatch{c: c, log: &events.Attempts}
}

func (c *conn) takeoverKey() attempts.Key {
	return attempts.Key{Kind: attempts.Takeover, Tenant: c.identity.Tenant, Name: c.clientID}
}

// beforeDetach closes the connection early if this takeover may be reported.
func (w *takeoverWatch) beforeDetach() {
	if w.log == nil || !w.log.IsDecisive(w.c.takeoverKey()) {
		return
	}

	// The new connection waits meanwhile, and loses the resume state if the old one detaches too late. A write to an
	// abandoned connection must therefore not take the usual closeTimeout.
	w.lingered = true
	_ = w.c.net.SetWriteDeadline(time.Now().Add(linger)) // fails only if it is closed already
	w.c.writer.Wait()
	if w.c.lingerClose() {
		w.count()
	} else {
		w.log.Complete(w.c.takeoverKey())
	}
}

// afterClose takes the result of the usual lingerClose, which must not make a series futile.
func (w *takeoverWatch) afterClose(answered bool) {
	if w.log != nil && answered && !w.log.IsDecisive(w.c.takeoverKey()) {
		w.count()
	}
}

func (w *takeoverWatch) count() {
	who := fmt.Sprintf("user '%s' at %s", w.c.identity.User, w.c.net.RemoteAddr())
	w.log.Add(attempts.Attempt{Key: w.c.takeoverKey(), Detail: who})
}
