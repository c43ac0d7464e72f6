package amqp10

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

// This file finds or creates the queue behind a terminus.

// hasQueue reports whether a publish to the default exchange has something to reach under that name.
func (c *conn) hasQueue(name string) bool {
	if _, isMQTT := kernel.TopicOfReplyKey(name); isMQTT {
		return true
	}
	if kernel.IsReply(name) {
		return c.client.HasReplyAddress(name)
	}
	_, ok := c.client.Tenant().Table().Topic(kernel.Plain, name)
	return ok
}

func (c *conn) errNoQueue(name string) *wire.Error {
	return errorf(condNotFound, "no queue '%s' in vhost '%s'", name, c.who.Tenant)
}

// declareIfMissing declares the queue of a version 1 address.
func (c *conn) declareIfMissing(a address, t *wire.Terminus) error {
	if !a.declare || kernel.IsShare(a.Key) || kernel.IsReply(a.Key) || c.hasQueue(a.Key) {
		return nil
	}
	_, err := c.client.DeclareQueue(c.ctx, topology.QueueSpec{Name: a.Key, Durable: t.Durable})
	return err
}

// declareTemporary declares a queue with a generated name for one link, which must delete it.
func (c *conn) declareTemporary() (name string, err error) {
	info, err := c.client.DeclareQueue(c.ctx, topology.QueueSpec{Exclusive: true})
	return info.Name, err
}

// deleteTemporary deletes such a queue, unless name is empty.
func (c *conn) deleteTemporary(name string) {
	if name != "" {
		_, _ = c.client.DeleteQueue(c.ctx, name, false, false) // it also ends with the connection
	}
}

// dynamicTerminus returns the source or target that tells a client the address of a new queue.
func dynamicTerminus(t *wire.Terminus, queue string) wire.Value {
	fields := []any{string(appendQueueAddress(nil, queue)), uint32(0), wire.Symbol("link-detach"), uint32(0), true, nil}
	if t.Kind == wire.KindSource {
		fields = append(fields, nil, nil, nil, nil)
	}
	if len(t.Capabilities) > 0 {
		fields = append(fields, t.Capabilities)
	}
	return wire.Composite(t.Kind, fields...)
}
