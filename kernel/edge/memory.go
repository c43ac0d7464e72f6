package edge

import (
	"context"
	"reflect"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// maxMemory is how many exchanges, queues and bindings, each, of a connection are
// declared again: of more, such as queues that expire while it makes others for ever,
// the latest.
const maxMemory = 4096

// memory is what a connection has declared that lives in memory only, in the order of
// declaration: it is gone with its host, and is declared again at the next one. Of a queue that
// is listed (broker.QueueInfo) the next host knows better, unless it is of an earlier version.
type memory struct {
	exchanges []kernel.Exchange // that may go with those queues
	queues    []broker.QueueSpec
	bindings  []kernel.Binding // to one of those queues
}

func (m *memory) exchange(x kernel.Exchange) bool {
	if !m.hasExchange(x.Name) {
		if len(m.exchanges) == maxMemory {
			m.exchangeGone(m.exchanges[0].Name)
		}
		m.exchanges = append(m.exchanges, x)
	}
	return true
}

func (m *memory) hasExchange(name string) bool {
	return slices.ContainsFunc(m.exchanges, func(x kernel.Exchange) bool { return x.Name == name })
}

func (m *memory) exchangeGone(name string) bool {
	had := len(m.exchanges) + len(m.bindings)
	m.exchanges = slices.DeleteFunc(m.exchanges, func(x kernel.Exchange) bool { return x.Name == name })
	m.bindings = slices.DeleteFunc(m.bindings, func(b kernel.Binding) bool { return b.Exchange == name })
	return len(m.exchanges)+len(m.bindings) < had
}

func (m *memory) queue(q broker.QueueSpec, listed bool) bool {
	q.Replicated = listed
	if i := slices.IndexFunc(m.queues, func(o broker.QueueSpec) bool { return o.Name == q.Name }); i >= 0 {
		m.queues[i] = q
		return true
	}
	if len(m.queues) == maxMemory {
		m.queueGone(m.queues[0].Name)
	}
	m.queues = append(m.queues, q)
	return true
}

func (m *memory) hasQueue(name string) bool {
	return slices.ContainsFunc(m.queues, func(q broker.QueueSpec) bool { return q.Name == name })
}

// remakes reports whether a queue is made anew with the next link, whatever has become of it.
func (m *memory) remakes(name string) bool {
	return slices.ContainsFunc(m.queues, func(q broker.QueueSpec) bool { return q.Name == name && !q.Replicated })
}

// owns reports whether a queue is exclusive to the connection.
func (m *memory) owns(name string) bool {
	return slices.ContainsFunc(m.queues, func(q broker.QueueSpec) bool { return q.Name == name && q.Exclusive })
}

func (m *memory) queueGone(name string) bool {
	had := len(m.queues) + len(m.bindings)
	m.queues = slices.DeleteFunc(m.queues, func(q broker.QueueSpec) bool { return q.Name == name })
	m.bindings = slices.DeleteFunc(m.bindings, func(b kernel.Binding) bool { return b.Queue == name })
	return len(m.queues)+len(m.bindings) < had
}

// hasEnd reports whether a binding lives in memory only.
func (m *memory) hasEnd(b kernel.Binding) bool {
	return !b.ToExchange && m.remakes(b.Queue)
}

func (m *memory) bind(b kernel.Binding) bool {
	lives := !b.ToExchange && m.hasQueue(b.Queue)
	if lives && !slices.ContainsFunc(m.bindings, same(b)) {
		if len(m.bindings) == maxMemory {
			m.bindings = slices.Delete(m.bindings, 0, 1)
		}
		m.bindings = append(m.bindings, b)
	}
	return lives
}

func (m *memory) unbind(b kernel.Binding) bool {
	had := len(m.bindings)
	m.bindings = slices.DeleteFunc(m.bindings, same(b))
	return len(m.bindings) < had
}

// same returns what finds b in a list, which may be long.
func same(b kernel.Binding) func(kernel.Binding) bool {
	return func(o kernel.Binding) bool {
		return o.Key == b.Key && o.Queue == b.Queue && o.Exchange == b.Exchange && reflect.DeepEqual(b, o)
	}
}

// deserted forgets a queue that goes by itself, having lost its last consumer.
func (m *memory) deserted(name string) {
	for _, q := range m.queues {
		if q.Name == name && q.AutoDelete {
			m.queueGone(name)
			return
		}
	}
}

// redeclare makes at a new host what the connection had at the old one. What somebody
// else has made there meanwhile, differently, is not the connection's any more.
func (c *Conn) redeclare(ctx context.Context, l *link) error {
	c.mu.Lock()
	m := memory{slices.Clone(c.memory.exchanges), slices.Clone(c.memory.queues), slices.Clone(c.memory.bindings)}
	c.mu.Unlock()
	for _, x := range m.exchanges {
		if err := l.DeclareExchange(ctx, x); kernel.Unserved(err) {
			return err
		} else if err != nil {
			c.dropped(err, func(m *memory) bool { return m.exchangeGone(x.Name) })
		}
	}
	anew := map[string]bool{} // the queues that the host did not know of, and whether they are listed now
	for _, q := range m.queues {
		switch info, err := c.redeclareQueue(ctx, l, &q); {
		case kernel.Unserved(err):
			return err
		case err != nil:
			c.dropped(err, func(m *memory) bool { return m.queueGone(q.Name) })
		case !q.Replicated || !info.Replicated:
			anew[q.Name] = info.Replicated
		}
	}
	for _, b := range m.bindings {
		if _, ok := anew[b.Queue]; !ok {
			continue
		}
		if err := l.Bind(ctx, b); kernel.Unserved(err) {
			return err
		} else if err != nil {
			c.dropped(err, func(m *memory) bool { return m.unbind(b) })
		}
	}
	c.mu.Lock() // only now: the host has their bindings, too
	defer c.mu.Unlock()
	for i, q := range c.memory.queues {
		if listed, ok := anew[q.Name]; ok {
			c.memory.queues[i].Replicated = listed
		}
	}
	return nil
}

// redeclareQueue declares a queue again. A listed one that is missing, though the connection
// consumes it, is unlisted and made anew: it may have gone as unused while this node was not heard.
func (c *Conn) redeclareQueue(ctx context.Context, l *link, q *broker.QueueSpec) (broker.QueueInfo, error) {
	info, err := l.DeclareQueue(ctx, *q)
	if !q.Replicated || kernel.CodeOf(err) != kernel.CodeNotFound {
		return info, err
	}
	c.mu.Lock()
	consumed := c.consumesLocked(q.Name)
	if consumed {
		c.memory.queue(*q, false)
	}
	c.mu.Unlock()
	if !consumed {
		return info, err
	}
	q.Replicated = false
	return l.DeclareQueue(ctx, *q)
}

// consumesLocked reports whether the connection has a consumer of a queue. c.mu is held.
func (c *Conn) consumesLocked(name string) bool {
	return c.members.Has(func(m *member) bool { return m.addr.IsOwn() && m.addr.Topic == name && !m.opt.Pull && !m.stopped() })
}

// dropped forgets what could not be made again.
func (c *Conn) dropped(err error, forget func(*memory) bool) {
	c.e.cfg.Logger.Info().Err(err).Str("connection", c.info.Name).Msg("what a connection had declared could not be declared again")
	c.mu.Lock()
	defer c.mu.Unlock()
	forget(&c.memory)
}
