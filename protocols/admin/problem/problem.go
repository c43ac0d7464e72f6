// Package problem computes the list of what is wrong with a cluster. The command trivium status, the
// console, the HTTP API and the metric trivium_problems all show this list.
//
// Problems are derived from symptoms, so that a feature need not know this package to be covered:
//
//   - Refused: kernel.Refusals has what clients were refused, and kernel.Discards what was discarded.
//   - Stuck: the leaders of data groups find the work that waits without progress; see status.Service.Obstacles.
//   - Futile: work is tried again and again, and nothing completes; see package attempts.
//   - Failing: background work reports its outcomes to a background.Registry.
//   - Exposed: a Raft group has fewer complete voters than it should.
//
// The list is computed again from those sources and the catalog, so a problem clears with its cause. Only the
// time at which a problem was first seen is carried from one list to the next. Nothing here checks permissions.
package problem

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// Severity says how urgent a problem is.
type Severity string

// The severities.
const (
	// Error needs an operator now: accepted messages are being lost against the configuration, work is stuck
	// or failing, the node refuses valid clients, or redundancy is gone.
	Error Severity = "error"
	// Warning marks a problem that a single client causes, that is the intended effect of a limit, or that may become
	// an error.
	Warning Severity = "warning"
)

// errorIf returns Error if a condition holds, and Warning otherwise.
func errorIf(urgent bool) Severity {
	if urgent {
		return Error
	}
	return Warning
}

// Kind classifies problems. To add one, add it to kinds and to docs/reference/problems.md.
type Kind string

// The kinds of problem.
const (
	NotReady        Kind = "not_ready"
	Alarm           Kind = "alarm"
	Backlog         Kind = "backlog"
	MissingNode     Kind = "missing_node"
	NoQuorum        Kind = "no_quorum"
	MissingReplica  Kind = "missing_replica"
	FewNodes        Kind = "few_nodes"
	Standby         Kind = "standby"
	CriticalZone    Kind = "critical_zone"
	SlowDisk        Kind = "slow_disk"
	Clock           Kind = "clock"
	Certificate     Kind = "certificate"
	Loopback        Kind = "loopback_address"
	SharedAddress   Kind = "shared_address"
	AnonymousUser   Kind = "anonymous_user"
	PacketLimit     Kind = "packet_limit"
	NotFinalized    Kind = "not_finalized"
	DamagedBackup   Kind = "damaged_backup"
	LostRecords     Kind = "lost_records"
	Policy          Kind = "policy"
	Binding         Kind = "binding"
	ExchangeLog     Kind = "exchange_log"
	Route           Kind = "route"
	Shovel          Kind = "shovel"
	Link            Kind = "link"
	Discards        Kind = "discards"
	OvertakenGroup  Kind = "overtaken_group"
	UnusedGroups    Kind = "unused_groups"
	OpenFiles       Kind = "open_files"
	Failing         Kind = "failing"
	Stuck           Kind = "stuck"
	NoProgress      Kind = "no_progress"
	SharedClientID  Kind = "shared_client_id"
	KeptHistory     Kind = "kept_history"
	FailingMessages Kind = "failing_messages"
	FullQueue       Kind = "full_queue"
	Refusals        Kind = "refusals"
	Unchecked       Kind = "unchecked"
)

// kinds lists the kinds in the order in which problems of one severity are shown: causes first.
var kinds = []Kind{
	NotReady, Alarm, Backlog, MissingNode, NoQuorum, MissingReplica, FewNodes, Standby, SlowDisk, CriticalZone, Clock, Certificate,
	OpenFiles, Loopback, SharedAddress, AnonymousUser, PacketLimit, DefinitionsFile, NotFinalized,
	Failing, LostRecords, DamagedBackup, Binding, ExchangeLog, Route, Shovel, Link, Stuck, NoProgress, SharedClientID,
	KeptHistory, FailingMessages, FullQueue, Discards, Refusals, OvertakenGroup, UnusedGroups, Policy, Unchecked,
}

// Problem is one thing that is wrong.
type Problem struct {
	Kind     Kind
	Severity Severity
	Tenant   string // empty if it concerns the cluster
	Node     string // the node.id setting, if it concerns one node
	Name     string // of its object, or of the alarm, task or reason

	Title  string // what is wrong, in a few words and without names
	Object Object
	// Since is when it began, or when this node first saw it if the cause does not say.
	Since time.Time
	// Message has the details, and Advice says what to do. Both are sentences.
	Message, Advice string
	// Public replaces Message and Advice for users who may not monitor the cluster. It names no users, clients, MQTT
	// topics, nodes or other tenants. A problem without it is hidden from those users.
	Public Text

	errorAfter time.Duration // unless it is 0, the age at which a warning becomes an error
	user       string        // of the example
}

// Text is the message and the advice of a problem.
type Text struct{ Message, Advice string }

// Service lists problems. It is safe for concurrent use.
type Service struct {
	broker  *broker.Broker
	shovels *shovel.Service
	ctx     context.Context
	cancel  context.CancelFunc

	mu      sync.Mutex
	last    *survey // the latest finished one, or nil
	current *survey // the one in progress, or nil
	running sync.WaitGroup
}

// survey is one computation of the list.
type survey struct {
	started   time.Time
	done      chan struct{}
	requested bool // it was not started by Watch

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

// New returns a Service. The caller closes it before the broker.
func New(b *broker.Broker, shovels *shovel.Service) *Service {
	s := &Service{broker: b, shovels: shovels}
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
func (s *Service) List(ctx context.Context) ([]Problem, error) {
	return s.listSince(ctx, time.Now(), true)
}

// listSince returns the result of a survey that started after a time, or that may be reused. requested is true for a
// client's request, and false for Watch.
func (s *Service) listSince(ctx context.Context, since time.Time, requested bool) ([]Problem, error) {
	for {
		finished, pending, err := s.findOrStartSurvey(since, requested)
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
func (s *Service) findOrStartSurvey(since time.Time, requested bool) (finished, pending *survey, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err := s.ctx.Err(); err != nil {
		return nil, nil, err
	}
	if last := s.last; last != nil && (!last.started.Before(since) || time.Now().Before(last.reuse)) {
		return last, nil, nil
	}
	if s.current == nil {
		next := &survey{started: time.Now(), done: make(chan struct{}), requested: requested}
		s.current = next
		s.running.Go(func() { s.run(next) })
	}
	return nil, s.current, nil
}

// run computes the list of a survey and publishes it.
func (s *Service) run(v *survey) {
	ctx, cancel := context.WithTimeout(s.ctx, surveyTimeout)
	defer cancel()

	checks := []func(context.Context) []Problem{
		s.ofDefinitions, s.ofAnonymousUser, s.ofPacketLimit, s.ofDrill, s.ofUpgrade,
		s.ofNodes, s.ofBackups, s.ofDamagedBackups, s.ofObstacles, s.ofRecords, s.ofBindings,
		s.ofExchangeLogs, s.ofRoutes, s.ofShovels, s.ofConsumerGroups,
		s.ofPolicies, s.ofAttempts, s.ofLinks,
	}
	found := make([][]Problem, len(checks))
	var calls sync.WaitGroup
	for i, check := range checks {
		calls.Go(func() { found[i] = check(ctx) })
	}
	calls.Wait()

	v.list = date(withoutRepeatedRefusals(slices.Concat(found...)), s.previousList(), time.Now())
	slices.SortStableFunc(v.list, compare)
	if took := time.Since(v.started); took > cheapSurvey && v.requested {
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
		cmp.Compare(a.Object.Name, b.Object.Name), cmp.Compare(a.Title, b.Title),
	)
}
