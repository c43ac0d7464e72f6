package status

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/delay/envelope"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/inbox"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/sharegroup"
)

// copyMemoryFactor estimates the memory of a Copy and its description, as a multiple of the encoded size.
const copyMemoryFactor = 3

// StateReady is the state of a record that waits for a consumer.
const StateReady = string(sharegroup.RecordReady)

// Copy is a stored copy of a message that Find has found.
type Copy struct {
	Match
	Topic *kernel.Topic
	// Checksum is the CRC-32 of the payload before it was cut.
	Checksum uint32
	// Groups has its states in the topic's share groups.
	Groups []*statuspb.RecordState
	// Names and Sessions are set for a copy in an inbox: the topic names that the user may read, and
	// the subscriptions that they match.
	Names    []kernel.InboxName
	Sessions []*sessionpb.Subscriber
	// Incomplete is set if there may be more groups or sessions.
	Incomplete bool
	// Delayed is set for a message that waits in the delay topic.
	Delayed *envelope.Envelope
}

// isShared reports whether the permission to read a topic differs from record to record.
func isShared(t *kernel.Topic) bool { return t.Kind == kernel.Inbox || t.Kind == kernel.Delay }

// mayReadTopic reports whether Browse would open a topic, or whether the user may read some records of a shared one. A
// false result is not logged or counted as a permission denial.
func (f *finder) mayReadTopic(t *kernel.Topic) bool {
	if isShared(t) {
		return !f.client.Rights().MayNothing(kernel.Read)
	}
	return t.Visible() && f.mayReadName(t.Kind, t.Name)
}

func (f *finder) mayReadName(kind kernel.TopicKind, name string) bool {
	return f.client.MayReadTopic(kind, name) && (kind != kernel.Plain || f.client.May(kernel.Read, topology.KindTopic, name))
}

// readableNames returns the names under which the user could have subscribed to a record of an inbox.
func (f *finder) readableNames(v *kernel.View) []kernel.InboxName {
	return slices.DeleteFunc(inbox.NamesOf(v), func(n kernel.InboxName) bool {
		if n.Plain {
			return !f.mayReadName(kernel.Linked, n.Name) || !f.mayReadName(kernel.Plain, n.Name)
		}
		return !f.mayReadName(kernel.Filter, n.Name)
	})
}

// readableEnvelope returns the envelope of a delayed message, or nil if the message is obsolete or the user could not
// receive it.
func (f *finder) readableEnvelope(v *kernel.View) *envelope.Envelope {
	e, ok := envelope.Read(v)
	if !ok {
		return nil
	}

	var readable bool
	switch e.Kind {
	case envelope.ToExchange:
		readable = f.client.Rights().MayReceiveKey(e.Exchange, e.Keys[0])
	case envelope.ToQueue:
		readable = f.mayReadName(kernel.Plain, e.Keys[0])
	case envelope.ToTopic:
		readable = f.mayReadName(kernel.Filter, e.Keys[0])
	}
	if _, obsolete := e.Obsolete(f.s.cfg.View.State(), f.client.Tenant().Name()); obsolete || !readable {
		return nil
	}
	return &e
}

// add adds a match at the cursor's partition to the result if the user may read it, and moves the
// cursor past it.
func (f *finder) add(ctx context.Context, t *kernel.Topic, m *statuspb.StepResponse_Match) error {
	r := f.result
	match, err := readMatch(t, r.Next.Partition, m)
	if err != nil {
		return err
	}
	c := Copy{Match: match, Topic: t, Checksum: m.Checksum, Groups: m.Groups, Incomplete: m.MoreGroups}

	size := proto.Size(m)
	switch t.Kind {
	case kernel.Delay:
		c.Delayed = f.readableEnvelope(&c.Record)
		if c.Delayed == nil {
			return nil
		}
	case kernel.Inbox:
		c.Names = f.readableNames(&c.Record)
		if len(c.Names) == 0 {
			return nil
		}
		list := f.sessionsOf(ctx, &c)
		c.Sessions = list.Subscribers
		c.Incomplete = list.Incomplete
		size += proto.Size(list)
	}

	if err := r.charge(int64(size) * copyMemoryFactor); err != nil {
		return err
	}
	r.Copies = append(r.Copies, c)
	r.Next.Offset = c.Record.Offset + 1
	f.matchBytes += size
	f.full = len(r.Copies) >= f.query.MaxCopies || f.matchBytes >= searchMatchBytes ||
		(t.Kind == kernel.Inbox && time.Now().After(f.deadline))
	return nil
}

// sessionsOf returns the subscriptions that a copy in an inbox was stored for, with its states.
func (f *finder) sessionsOf(ctx context.Context, c *Copy) *sessionpb.SubscriberList {
	req := &sessionpb.SubscribersRequest{
		Tenant: []byte(c.Topic.Tenant),
		User:   []byte(f.query.SessionOwner),
		Limit:  maxCopyGroups,
		Offset: new(c.Record.Offset),
	}
	for _, n := range c.Names {
		req.Names = append(req.Names, &sessionpb.TopicName{Name: []byte(n.Name), Plain: n.Plain})
	}
	list, err := call(ctx, f.s, c.Topic.Location, req, f.s.listingAt(c.Topic.Location).Subscribers)
	if err != nil {
		return &sessionpb.SubscriberList{Incomplete: true}
	}
	return list
}
