package shovel

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// noTimeout replaces the consumer timeout. A blocked runner holds its messages, and each timeout
// would bring them closer to their delivery limit.
const noTimeout = 50 * 365 * 24 * time.Hour

// GroupSource consumes from a share group. It reads the next batch while the
// current one is stored. It implements Limited.
type GroupSource struct {
	lag        func(context.Context) (int64, error)
	topic      string
	partitions int32
	prefetch   int
	// Refused, if set, chooses the outcome of a refused message, which is otherwise accepted.
	Refused func(*Message) kernel.Outcome

	consumer datagroup.Consumer
	arrived  chan struct{} // signaled when next or ended is set
	limit    int

	mu        sync.Mutex
	out       []*Message // those that Receive has returned, and that are not settled
	next      []*Message
	nextBytes int
	credit    int // granted and not used
	ended     error
}

func newGroupSource(t *kernel.Topic, prefetch int) *GroupSource {
	return &GroupSource{
		topic:      t.Name,
		partitions: t.Partitions,
		prefetch:   prefetch,
		limit:      math.MaxInt,
		arrived:    make(chan struct{}, 1),
	}
}

func joinRequest(g *catalog.ShareGroup, tag string) *datagroup.JoinRequest {
	return &datagroup.JoinRequest{
		Topic:    g.Topic,
		Group:    g.Address.Group,
		Revision: g.Created,
		Options:  kernel.ConsumerOptions{Tag: tag, Timeout: noTimeout},
	}
}

// JoinAtLeader adds a consumer with a tag to share group g of topic t. It reads the partitions of
// one leader, and ends with its term.
func JoinAtLeader(
	ctx context.Context,
	l *leader.Leader,
	t *kernel.Topic,
	g *catalog.ShareGroup,
	tag string,
	prefetch int,
) (*GroupSource, error) {
	id, err := l.ShareGroup(g.Topic, g.Address.Group)
	if err != nil {
		return nil, err
	}
	s := newGroupSource(t, prefetch)
	s.lag = func(context.Context) (int64, error) {
		ready, held, _ := l.Store().Count(id)
		return ready + held, nil
	}
	s.consumer, err = l.Join(ctx, joinRequest(g, tag), s)
	return s, err
}

// joinSpread adds a consumer that reads all partitions of a spread topic, in whichever data groups they are. Each
// leader makes it wait for the previous consumer with the same tag, which may hold older messages.
func (s *Service) joinSpread(
	ctx context.Context,
	t *kernel.Topic,
	g *catalog.ShareGroup,
	tag string,
	prefetch int,
) (source *GroupSource, err error) {
	source = newGroupSource(t, prefetch)
	source.lag = func(ctx context.Context) (int64, error) { return s.backlog(ctx, t, g) }

	req := joinRequest(g, tag)
	req.Connection = kernel.ConnectionID(s.cfg.Controller.Process()) << 32 // so that new leaders wait for its claims
	source.consumer, err = s.cfg.Groups.Join(ctx, req, source)
	return source, err
}

// backlog returns the number of unsettled messages in a share group of a topic, in whichever data groups they are.
func (s *Service) backlog(ctx context.Context, t *kernel.Topic, g *catalog.ShareGroup) (int64, error) {
	state := s.cfg.View.State()
	current, ok := state.TopicByID(t.ID)
	if !ok {
		return 0, topology.NoTopic(t.Name)
	}
	n, err := s.cfg.Groups.ShareGroup(current, g.Address.Group, g.Created, state.Revision()).Count(ctx, false)
	return n.Ready + n.Held, err
}

// Deliver implements kernel.Receiver.
func (s *GroupSource) Deliver(batch []kernel.Delivery) {
	messages := make([]Message, len(batch))
	s.mu.Lock()
	defer s.mu.Unlock()

	for i := range batch {
		d := &batch[i]
		messages[i] = Message{
			View:       d.Record.Clone(),
			Topic:      s.topic,
			Partition:  d.Partition,
			Partitions: s.partitions,
			Offset:     d.Offset,
		}
		messages[i].Independent = true
		s.next = append(s.next, &messages[i])
		s.nextBytes += d.Record.Size
	}

	s.credit -= len(batch)
	if s.nextBytes >= MaxBatchBytes && s.credit > 0 {
		s.consumer.Credit(-s.credit)
		s.credit = 0
	}
	wakeup.Signal(s.arrived)
}

// Ended implements kernel.Receiver.
func (s *GroupSource) Ended(reason error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = reason
	wakeup.Signal(s.arrived)
}

// Receive implements Source.
func (s *GroupSource) Receive(ctx context.Context) ([]*Message, error) {
	for {
		s.mu.Lock()
		batch, ended := s.next, s.ended
		more := max(min(s.prefetch, max(s.limit-len(s.out)-len(batch), 0))-s.credit, 0)
		s.next, s.nextBytes = nil, 0
		s.credit += more
		s.out = append(s.out, batch...)
		s.mu.Unlock()

		if ended != nil {
			return nil, ended
		}

		if more > 0 {
			s.consumer.Credit(more)
		}
		if len(batch) > 0 {
			return batch, nil
		}

		select {
		case <-s.arrived:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// Limit implements Limited. Receive grants the credit for a higher limit.
func (s *GroupSource) Limit(_ context.Context, n int) error {
	s.limit = n
	s.mu.Lock()
	excess := max(s.credit-max(n-len(s.next), 0), 0)
	s.credit -= excess
	s.mu.Unlock()
	if excess > 0 {
		s.consumer.Credit(-excess)
	}
	return nil
}

// Settle implements Source. An expired message returns to its queue, which applies its own dead-letter rule.
func (s *GroupSource) Settle(_ context.Context, batch []*Message) error {
	for _, m := range batch {
		outcome := kernel.Accept
		if m.expired {
			outcome = kernel.PutBack
		} else if m.Err != nil && s.Refused != nil {
			outcome = s.Refused(m)
		}
		s.consumer.Settle(outcome, m.Partition, m.Offset, m.Offset)
		m.settled = true
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.out = slices.DeleteFunc(s.out, func(m *Message) bool { return m.settled })
	return nil
}

// Lag implements Source.
func (s *GroupSource) Lag(ctx context.Context) (int64, error) { return s.lag(ctx) }

// Close implements Source. It returns the unsettled messages to the share group, without counting their deliveries.
func (s *GroupSource) Close() {
	s.consumer.Stop() // no Deliver call follows
	for _, m := range append(s.out, s.next...) {
		s.consumer.Settle(kernel.Cancel, m.Partition, m.Offset, m.Offset)
	}
	s.consumer.Leave()
}
