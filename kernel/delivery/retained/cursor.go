package retained

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/retained/retainedpb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// readTimeout bounds one read for a subscriber, including the wait for a leader.
const readTimeout = 2 * time.Second

// Cursor reads the retained messages that match a filter, by topic name. It works on any node
// and continues after a failover. It is not safe for concurrent use.
type Cursor struct {
	s      *Service
	tenant *metacache.Tenant
	next   retainedpb.PageRequest
	done   bool
	// readsAlone keeps a cursor that visits many messages once from displacing those that subscribers share.
	readsAlone bool
}

// Open returns a cursor for a valid filter that is not shared. The cursor skips messages that
// are retained after its first page, because a subscription receives those in order with other
// publishes. Call transient.Service.Sync between subscribing and the first page.
func (s *Service) Open(t *metacache.Tenant, filter string) *Cursor {
	return &Cursor{s: s, tenant: t, next: retainedpb.PageRequest{Scope: []byte(Scope(t)), Filter: []byte(filter)}}
}

func (s *Service) home(t *metacache.Tenant) retainedpb.RetainedClient {
	return retainedpb.NewRetainedClient(s.cfg.Router.At(t.Home()))
}

// Next returns up to max messages, stopping once their size reaches bytes. It skips expired
// messages. more reports whether others may follow. It calls admit before reading a message of
// at least kernel.LargeDelivery bytes; if admit returns false, the next call starts with that
// message. Without a leader it fails with CodeUnavailable after two seconds. After an error, the
// messages returned with it are valid and Next can be called again. The caller must not change the messages.
func (c *Cursor) Next(max, bytes int, admit func(bytes int) bool) (list []kernel.Retained, more bool, err error) {
	if c.done {
		return nil, false, nil
	}

	c.next.MaxMessages, c.next.MaxBytes = uint32(max), int64(bytes)
	page, err := c.page()
	if err != nil {
		return nil, true, unavailable(err)
	}

	c.next.Newest, list = &page.Newest, make([]kernel.Retained, 0, len(page.Messages))
	for _, m := range page.Messages {
		r, ok := kernel.Retained{Name: string(m.Name), Record: m.Record.Kernel(), Version: m.Version}, true
		if m.Record == nil {
			c.next.From = m.Name
			if !admit(int(m.Size)) {
				return list, true, nil
			}
			if r.Record, ok, err = c.read(m); err != nil {
				return list, true, err
			}
		}

		if ok {
			list = append(list, r)
		}
	}
	c.next.From, c.done = page.Next, !page.More
	return list, page.More, nil
}

// read returns the record of a large message of the current page.
func (c *Cursor) read(m *retainedpb.Message) (r kernel.Record, ok bool, err error) {
	if c.readsAlone {
		return c.s.readVersion(c.tenant, m)
	}
	return c.s.readLarge(c.tenant, m)
}

func (c *Cursor) page() (*retainedpb.PageResponse, error) {
	if ix := c.s.store(c.tenant.Home().Group); ix != nil { // a direct call saves a copy of the page
		ctx, cancel := context.WithTimeout(c.s.ctx, readTimeout)
		defer cancel()
		if page, err := ix.Page(ctx, &c.next); ix.checkTerm() == nil {
			return page, err
		}
	}
	return c.s.home(c.tenant).Page(c.s.ctx, &c.next, rpc.WithTimeout(readTimeout))
}

// probeTimeout bounds Probe, which only saves work.
const probeTimeout = 250 * time.Millisecond

// Probe reports for each valid filter whether a cursor that was opened now would be empty, which
// for many filters is much cheaper than opening them. It returns nil if the leader does not answer soon.
func (s *Service) Probe(ctx context.Context, t *metacache.Tenant, filters [][]byte) (empty []bool) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	req := &retainedpb.ProbeRequest{Scope: []byte(Scope(t)), Filters: filters}
	var res *retainedpb.ProbeResponse
	var err error
	if ix := s.store(t.Home().Group); ix != nil {
		res, err = ix.Probe(ctx, req)
	} else {
		res, err = s.home(t).Probe(ctx, req)
	}
	if err != nil {
		return nil
	}
	return res.Empty
}

// Again rereads one version of a retained message. ok is false if it was replaced, deleted or
// has expired. Without a leader it fails with CodeUnavailable after two seconds.
func (s *Service) Again(t *metacache.Tenant, name string, version uint64) (r kernel.Record, ok bool, err error) {
	m, err := s.find(t, name)
	switch {
	case m == nil || m.Version != version:
		return r, false, err
	case m.Record != nil:
		return m.Record.Kernel(), true, nil
	}
	return s.readLarge(t, m)
}

// find returns a topic's message as a page lists it, or nil if the topic has none.
func (s *Service) find(t *metacache.Tenant, name string) (*retainedpb.Message, error) {
	c := s.Open(t, name)
	c.next.MaxMessages = 1
	c.next.MaxBytes = 1
	for {
		page, err := c.page()
		switch {
		case err != nil:
			return nil, unavailable(err)
		case len(page.Messages) > 0:
			return page.Messages[0], nil
		case !page.More:
			return nil, nil
		}
		c.next.From = page.Next
	}
}

// Has reports whether a topic has a retained message. Errors: CodeInvalidName, and those of Cursor.Next.
func (s *Service) Has(t *metacache.Tenant, name string) (bool, error) {
	if err := CheckTopic(name); err != nil {
		return false, err
	}
	m, err := s.find(t, name)
	return m != nil, err
}

// Count returns the number of a tenant's retained messages.
func (s *Service) Count(ctx context.Context, t *metacache.Tenant) (int, error) {
	messages, _, err := s.Usage(ctx, t)
	return int(messages), err
}

// Usage returns the number of a tenant's retained messages, and their size with their names.
func (s *Service) Usage(ctx context.Context, t *metacache.Tenant) (messages, bytes int64, err error) {
	count, err := s.home(t).Count(ctx, &retainedpb.CountRequest{Scope: []byte(Scope(t))})
	return count.GetMessages(), count.GetBytes(), unavailable(err)
}

// unavailable turns CodeUnknown into CodeUnavailable, because a read has no effect.
func unavailable(err error) error {
	if kernel.CodeOf(err) == kernel.CodeUnknown {
		return kernel.NewError(kernel.CodeUnavailable, "failed to read retained messages: %v", err)
	}
	return err
}

// Browse calls fn for the retained messages that match an MQTT filter, in topic order and
// starting after the given topic, until fn returns false. It skips topics that the user may not
// subscribe to. Errors: CodeAccessRefused, CodeInvalidName, CodeUnavailable, or ctx's.
func (s *Service) Browse(
	ctx context.Context,
	c *topology.Client,
	filter, after string,
	fn func(topic string, r *kernel.Record) bool,
) error {
	if err := kernel.CheckFilter(filter); err != nil {
		return err
	}
	if err := c.Allow(kernel.Read, topology.KindExchange, kernel.ExchangeTopic); err != nil {
		return err
	}

	const pageMessages, pageBytes = 256, 1 << 20
	cursor := s.Open(c.Tenant(), filter)
	cursor.next.From = []byte(after)
	cursor.readsAlone = true

	for !cursor.done && ctx.Err() == nil {
		cursor.next.Newest = nil // there is no subscription to receive later messages
		list, _, err := cursor.Next(pageMessages, pageBytes, func(int) bool { return true })
		if err != nil {
			return err
		}
		for i := range list {
			if m := &list[i]; m.Name != after && c.Rights().MayReceive(m.Name) && !fn(m.Name, &m.Record) {
				return nil
			}
		}
	}

	return ctx.Err()
}
