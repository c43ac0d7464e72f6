// Package deadletter publishes the messages that a queue rejects, expires or drops to its dead-letter
// exchange, at the leader of the queue. The store archives an original only when its dead letter is
// stored or dropped; see store.DeadLetterBatch.
package deadletter

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/audit"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// leaseWait is how long a batch waits for the node's lease before it is left for a retry.
const leaseWait = 2 * time.Second

// Config holds the dependencies of a Service.
type Config struct {
	View     *metacache.View
	Host     *leader.Host
	Topology *topology.Service
	Publish  *publish.Service
	Discards *kernel.Discards
	Now      func() time.Time
	Logger   zerolog.Logger
}

// Service publishes the dead letters of the data groups that this node leads. It is safe for
// concurrent use.
type Service struct {
	cfg     Config
	ctx     context.Context
	cancel  context.CancelFunc
	denials *users.DenialLog

	stored, retries, denied atomic.Uint64
}

// New returns a Service. It must be called before the host leads a group.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, denials: users.NewDenialLog(cfg.Logger)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	cfg.Host.OnDeadLetters(s.publishBatch)
	return s
}

// Close ends the waits of the batches in progress.
func (s *Service) Close() { s.cancel() }

// Counts returns how many dead letters this node has stored, and how many attempts it had to repeat.
func (s *Service) Counts() (stored, retries uint64) { return s.stored.Load(), s.retries.Load() }

// Denied returns how many dead letters this node has kept because permissions left them without a target.
func (s *Service) Denied() uint64 { return s.denied.Load() }

// publishBatch routes and stores a batch from a share group that this node leads.
func (s *Service) publishBatch(b *store.DeadLetterBatch) {
	ctx, cancel := context.WithTimeout(s.ctx, leaseWait)
	stale := s.cfg.Publish.AwaitLease(ctx) != nil // the view may lack the target
	cancel()
	t, ok := s.cfg.View.Tenant(b.Address.Tenant)

	// The author comes from the batch, like the exchange: the view may have another policy by now.
	from, readable := s.cfg.Topology.DeadLetterSender(b.Address, b.Limits.DeadLetterAuthor)
	r := s.cfg.Publish.NewRepublisher(s.ctx.Done(), publish.Eager)
	for i := range b.Letters {
		a := attempt{s: s, batch: b, index: i}
		switch {
		case stale && !b.Last:
			a.retry()
		case !ok:
			a.drop()
		case !readable.Allowed:
			b.Denied = readable.Rule.Denies()
			a.withhold(from)
		default:
			a.publish(r, t, from)
		}
	}
}

// ReportDenied counts and logs a dead letter that is kept because the permissions of
// its declarer or of the authors of policies leave it without a target. Call it once per dead letter.
func (s *Service) ReportDenied(tenant string, declarer kernel.Owner, policyAuthors []kernel.Owner, queue, exchange, key string) {
	user := declarer.User()
	var authors []string
	for _, author := range policyAuthors {
		authors = append(authors, author.User())
	}
	s.denied.Add(1)
	s.retries.Add(1)
	if s.denials.Admit(&users.Denial{By: audit.Actor{User: user}, Tenant: tenant, Name: queue}) {
		s.cfg.Logger.Warn().Str("vhost", tenant).Str("queue", queue).Str("user", user).Str("exchange", exchange).
			Str("routing_key", key[:min(len(key), kernel.MaxName)]).Strs("policy_authors", authors).
			Msg("permission denied: the queue's declarer or a policy's author may not move a dead letter to its target; " +
				"the message is kept and retried")
	}
}
