// Package problem computes the list of what is wrong with a cluster. The command trivium status, the
// console, the HTTP API and the metric trivium_problems all show this list.
//
// The list has no state: it is derived on request from the catalog and from what the nodes and the leaders
// of data groups report, so a problem clears with its cause. Nothing here checks permissions.
package problem

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/delivery/shovel"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// Severity says how urgent a problem is.
type Severity string

// The severities.
const (
	Error   Severity = "error"   // messages are lost or stuck, or a node is missing
	Warning Severity = "warning" // that may follow, or may be intended
)

// Kind classifies problems. To add one, add it to kinds and to docs/guides/monitoring.md.
type Kind string

// The kinds of problem.
const (
	NotReady       Kind = "not_ready"
	Alarm          Kind = "alarm"
	MissingNode    Kind = "missing_node"
	NoQuorum       Kind = "no_quorum"
	MissingReplica Kind = "missing_replica"
	Clock          Kind = "clock"
	Certificate    Kind = "certificate"
	Loopback       Kind = "loopback_address"
	LostRecords    Kind = "lost_records"
	ExchangeLog    Kind = "exchange_log"
	Route          Kind = "route"
	Shovel         Kind = "shovel"
	Discards       Kind = "discards"
	OvertakenGroup Kind = "overtaken_group"
)

// kinds lists the kinds in the order in which problems of one severity are shown: causes first.
var kinds = []Kind{
	NotReady, Alarm, MissingNode, NoQuorum, MissingReplica, Clock, Certificate, Loopback,
	LostRecords, ExchangeLog, Route, Shovel, Discards, OvertakenGroup,
}

// Problem is one thing that is wrong.
type Problem struct {
	Kind     Kind
	Severity Severity
	Tenant   string // empty if it concerns the cluster
	Node     string // the node.id setting, if it concerns one node
	Name     string // of the exchange, route, shovel, group or topic, or the alarm or discard reason
	// Message says what is wrong, and Advice what to do. Both are sentences.
	Message, Advice string
	// Summary replaces Message for users who may not monitor the cluster. It has no names of clients, MQTT
	// topics or other tenants. A problem without one is hidden from those users.
	Summary string
}

// Config holds the dependencies of a Service. All are required.
type Config struct {
	Node           *node.Node
	View           *metacache.View
	Status         *status.Service
	Shovels        *shovel.Service
	ConsumerGroups *consumergroup.Service
	// Ready returns why this node cannot serve clients, or nil.
	Ready func() error
}

// Service lists problems. It is safe for concurrent use.
type Service struct {
	cfg    Config
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.Mutex
	last    *survey // the latest finished one, or nil
	current *survey // the one in progress, or nil
	running sync.WaitGroup
}

// survey is one computation of the list.
type survey struct {
	started time.Time
	done    chan struct{}

	// These are set before done is closed.
	list  []Problem
	reuse time.Time // requests until then get this list
}

const (
	// surveyTimeout limits a survey. Each of its calls has a shorter limit, but there is one per tenant.
	surveyTimeout = 15 * time.Second
	// A survey that takes longer than cheapSurvey is reused for restFactor times its duration, up to
	// maxRest, so that requests cannot keep a large cluster busy.
	cheapSurvey = 250 * time.Millisecond
	restFactor  = 5
	maxRest     = 10 * time.Second
)

// New returns a Service.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Close ends the survey in progress and waits for it.
func (s *Service) Close() {
	s.mu.Lock()
	s.cancel()
	s.mu.Unlock()
	s.running.Wait()
}

// List returns the cluster's problems, errors first. It also works without a quorum, and waits a few
// seconds for nodes that do not answer. The caller must not modify the result. The error is that of
// ctx, or context.Canceled after Close.
func (s *Service) List(ctx context.Context) ([]Problem, error) { return s.listSince(ctx, time.Now()) }

// listSince returns the result of a survey that started after a time, or that may be reused.
func (s *Service) listSince(ctx context.Context, since time.Time) ([]Problem, error) {
	for {
		finished, pending, err := s.findOrStartSurvey(since)
		if err != nil {
			return nil, err
		}
		if finished != nil {
			return finished.list, nil
		}

		select {
		case <-pending.done:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// findOrStartSurvey returns either a finished survey for listSince, or one to wait for.
func (s *Service) findOrStartSurvey(since time.Time) (finished, pending *survey, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err := s.ctx.Err(); err != nil {
		return nil, nil, err
	}
	if last := s.last; last != nil && (!last.started.Before(since) || time.Now().Before(last.reuse)) {
		return last, nil, nil
	}
	if s.current == nil {
		next := &survey{started: time.Now(), done: make(chan struct{})}
		s.current = next
		s.running.Go(func() { s.run(next) })
	}
	return nil, s.current, nil
}

// run computes the list of a survey and publishes it.
func (s *Service) run(v *survey) {
	ctx, cancel := context.WithTimeout(s.ctx, surveyTimeout)
	defer cancel()

	checks := []func(context.Context) []Problem{s.ofNodes, s.ofRecords, s.ofExchangeLogs, s.ofRoutes, s.ofShovels, s.ofConsumerGroups}
	found := make([][]Problem, len(checks))
	var calls sync.WaitGroup
	for i, check := range checks {
		calls.Go(func() { found[i] = check(ctx) })
	}
	calls.Wait()

	v.list = slices.Concat(found...)
	slices.SortStableFunc(v.list, compare)
	if took := time.Since(v.started); took > cheapSurvey {
		v.reuse = time.Now().Add(min(restFactor*took, maxRest))
	}

	s.mu.Lock()
	s.last, s.current = v, nil
	s.mu.Unlock()
	close(v.done)
}

func compare(a, b Problem) int {
	return cmp.Or(
		cmp.Compare(a.Severity, b.Severity), // Error sorts before Warning
		cmp.Compare(slices.Index(kinds, a.Kind), slices.Index(kinds, b.Kind)),
		cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Node, b.Node),
	)
}
