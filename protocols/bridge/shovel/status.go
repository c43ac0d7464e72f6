package shovel

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel/shovelpb"
)

// State is what a shovel is doing.
type State string

// The states of a shovel.
const (
	Starting State = "starting"
	Running  State = "running"
	Blocked  State = "blocked" // it repeats an attempt that fails
	Stopped  State = "stopped"
	Finished State = "finished"
	Down     State = "down" // its data group has no leader that answers
)

// Status is the progress of a shovel. After a crash, the counts may miss their last second.
type Status struct {
	State   State  `json:"state"`
	Reason  string `json:"reason,omitempty"` // why it is blocked or cannot start; while it runs, why some messages wait
	Moved   uint64 `json:"moved"`
	Refused uint64 `json:"refused"` // messages that a move has left at the source
	Looped  uint64 `json:"looped"`  // copies that were not made because they came from the target
	Lag     int64  `json:"lag"`     // messages that wait at the source, or -1 if that is unknown
	// Unroutable counts the copies that the target exchange did not route, and DeadLettered the
	// messages that went to the dead-letter queue.
	Unroutable   uint64 `json:"unroutable"`
	DeadLettered uint64 `json:"dead_lettered"`
	Filtered     uint64 `json:"filtered"` // messages that did not match the filter
	Expired      uint64 `json:"expired"`  // messages whose MQTT expiry passed while the shovel held them
	// TargetDropped counts the messages that the length limits of a move's target queues have dropped while it was sending to
	// them. They may be its own or others.
	TargetDropped uint64 `json:"target_dropped,omitempty"`
	// LastError is the latest failure in this term, or why the latest message was refused.
	LastError string `json:"last_error,omitempty"`
	// Stuck is set if it is blocked and needs an operator; see Runner.IsExcused.
	Stuck bool `json:"-"`
	// TargetFull is set if it is blocked until a target queue is below its length limit.
	TargetFull bool `json:"-"`
	// RefusedSince is 0, unless the target keeps refusing messages and takes none. It is then the time of the
	// first of those refusals, in Unix milliseconds.
	RefusedSince int64 `json:"-"`
	// LastRefusal is why the latest message was refused.
	LastRefusal string `json:"-"`
}

// The outcomes of a message at a shovel.
const (
	outcomeMoved = iota
	outcomeRefused
	outcomeLooped
	outcomeUnroutable
	outcomeDeadLettered
	outcomeFiltered
	outcomeExpired
	numOutcomes
)

// outcomeLabels holds the metric label of each outcome.
var outcomeLabels = [numOutcomes]string{"moved", "refused", "looped", "unroutable", "dead_lettered", "filtered", "expired"}

const (
	// describeTimeout limits the wait for a leader. lagTimeout limits the leader's wait for remote sources.
	describeTimeout = 4 * time.Second
	lagTimeout      = 2 * time.Second
	// lagConcurrency is how many sources a leader asks at once.
	lagConcurrency = 64
)

func counts(p *shovelpb.Progress) *shovelpb.Status {
	return &shovelpb.Status{
		State:         string(Starting),
		Lag:           -1,
		Moved:         p.GetMoved(),
		Refused:       p.GetRefused(),
		Looped:        p.GetLooped(),
		LastError:     p.GetLastRefusal(),
		Unroutable:    p.GetUnroutable(),
		DeadLettered:  p.GetDeadLettered(),
		Filtered:      p.GetFiltered(),
		Expired:       p.GetExpired(),
		LastRefusal:   p.GetLastRefusal(),
		TargetDropped: p.GetTargetDropped(),
	}
}

func statusOf(m *shovelpb.Status) Status {
	return Status{
		State:         State(m.State),
		Reason:        string(m.Reason),
		Moved:         m.Moved,
		Refused:       m.Refused,
		Looped:        m.Looped,
		Lag:           m.Lag,
		LastError:     string(m.LastError),
		Unroutable:    m.Unroutable,
		DeadLettered:  m.DeadLettered,
		Filtered:      m.Filtered,
		Expired:       m.Expired,
		Stuck:         m.Stuck,
		TargetFull:    m.TargetFull,
		RefusedSince:  m.RefusedSince,
		LastRefusal:   string(m.LastRefusal),
		TargetDropped: m.TargetDropped,
	}
}

// Location returns the data group whose leader runs a shovel.
func (s *Service) Location(spec *Spec) kernel.Location { return locate(s.cfg.View.State(), spec) }

func (s *Service) at(loc kernel.Location) shovelpb.ShovelsClient {
	return shovelpb.NewShovelsClient(s.cfg.Router.At(loc))
}

// Describe returns the status of each shovel. It asks their leaders in parallel, for a few seconds.
func (s *Service) Describe(ctx context.Context, specs []*Spec) []Status {
	return s.describe(ctx, specs, false)
}

// States is Describe without the lags, for which the leaders would ask other brokers.
func (s *Service) States(ctx context.Context, specs []*Spec) []Status {
	return s.describe(ctx, specs, true)
}

func (s *Service) describe(ctx context.Context, specs []*Spec, withoutLag bool) []Status {
	list := make([]Status, len(specs))
	indexes := map[kernel.Location][]int{}
	for i, spec := range specs {
		if spec.Result != nil {
			list[i] = *spec.Result
			continue
		}
		list[i] = Status{State: Down, Lag: -1}
		loc := s.Location(spec)
		indexes[loc] = append(indexes[loc], i)
	}

	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()

	var calls sync.WaitGroup
	for loc, indexes := range indexes {
		calls.Go(func() {
			req := &shovelpb.DescribeRequest{WithoutLag: withoutLag}
			for _, i := range indexes {
				req.Ids = append(req.Ids, specs[i].ID)
				req.Subscribers = append(req.Subscribers, specs[i].SubscriberID())
			}
			resp, _ := s.at(loc).Describe(ctx, req) // without an answer they stay down
			for k, status := range resp.GetShovels() {
				list[indexes[k]] = statusOf(status)
			}
		})
	}

	calls.Wait()
	for i, spec := range specs {
		if spec.Stopped && spec.Result == nil {
			list[i].State, list[i].Reason = Stopped, ""
		}
		if spec.LacksPassword() {
			list[i].Reason = "the shovel " + reasonNoPassword
		}
	}
	return list
}

// status returns the status of a running shovel.
func (t *shovelTask) status(ctx context.Context, withoutLag bool) *shovelpb.Status {
	source, _, last := t.State()
	lag := int64(-1)
	if !withoutLag {
		lag = t.lag(ctx, source)
	}

	t.progressMu.Lock()
	status := counts(t.progress)
	status.RefusedSince = t.refused.FutileSince(time.Now())
	t.progressMu.Unlock()

	status.Lag = lag
	if t.s.isSuperseded(t.spec) { // the failures of this worker say nothing about the next one
		return status
	}

	if last != nil {
		status.LastError = []byte(last.Error())
	}
	excused := t.IsExcused() // Checked before and after the failure is read, because a failure may begin or end in between.
	if blocked := t.fault(); blocked != nil {
		status.State, status.Reason = string(Blocked), []byte(blocked.Error())
		status.Stuck = !excused && !t.IsExcused()
		status.TargetFull = kernel.CauseOf(blocked) == kernel.CauseNoRoom
	} else if source != nil {
		status.State = string(Running)
		failure := t.announceFailure.Load()
		if delayed := t.delay(); delayed != nil {
			status.Reason = []byte(delayed.Error())
		} else if failure != nil {
			status.Reason = []byte((*failure).Error())
		}
	}
	return status
}

// lag returns Status.Lag. source is nil while it is closed, as when the target has been unreachable from the start.
func (t *shovelTask) lag(ctx context.Context, source Source) int64 {
	var n int64
	var err error
	switch topic, g := findSource(t.s.cfg.View.State(), t.spec); {
	case source != nil:
		n, err = source.Lag(ctx)
	case g == nil || t.spec.IsMove():
		return -1
	default:
		n, err = t.s.backlog(ctx, topic, g)
	}

	if err != nil {
		return -1
	}
	return n
}

// fault returns why a running shovel is blocked, or nil.
func (t *shovelTask) fault() error {
	source, blocked, _ := t.State()
	if blocked != nil {
		return blocked
	}
	if faulty, ok := source.(Faulty); ok {
		if err := faulty.Fault(); err != nil {
			return err
		}
	}
	if err := checkOwner(t.s.cfg.View.Directory(), t.spec); err != nil {
		return err
	}
	return bindingFault(t.s.cfg.View.State(), t.spec)
}

// server implements shovelpb.ShovelsServer for one term.
type server struct {
	s        *Service
	l        *leader.Leader
	reserved reservations
}

// Describe implements shovelpb.ShovelsServer.
func (s *server) Describe(ctx context.Context, req *shovelpb.DescribeRequest) (*shovelpb.DescribeResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, lagTimeout)
	defer cancel()

	resp := &shovelpb.DescribeResponse{Shovels: make([]*shovelpb.Status, len(req.Ids))}
	var calls errgroup.Group
	calls.SetLimit(lagConcurrency)

	for i, id := range req.Ids {
		calls.Go(func() error {
			if task, ok := s.s.workers.Worker(workerKey{shovel: req.Subscribers[i]}).(*shovelTask); ok && task.spec.ID == id {
				resp.Shovels[i] = task.status(ctx, req.WithoutLag)
				return nil
			}
			progress, err := loadProgress(s.l, id)
			resp.Shovels[i] = counts(progress)
			return err
		})
	}
	return resp, calls.Wait()
}

// Room implements shovelpb.ShovelsServer.
func (s *server) Room(_ context.Context, req *shovelpb.RoomRequest) (*shovelpb.RoomResponse, error) {
	var topic kernel.TopicID
	copy(topic[:], req.Topic)
	id, err := s.l.ShareGroup(topic, string(req.Group))
	if err != nil {
		return nil, err
	}

	resp, err := s.reserved.answer(id, req.Reservation, s.l.Store().Room)
	if err != nil {
		return nil, err
	}
	resp.Term = s.l.Term()
	return resp, nil
}

var (
	descMessages = prometheus.NewDesc("trivium_shovel_messages_total",
		"Messages that this node's shovels have handled.", []string{"outcome"}, nil)
	descShovels = prometheus.NewDesc("trivium_shovels", "Shovels that this node runs.", []string{"state"}, nil)
)

// collector is the prometheus.Collector of a Service.
type collector struct{ s *Service }

// Metrics returns the collector of this node's shovels.
func (s *Service) Metrics() prometheus.Collector { return collector{s} }

// Describe implements prometheus.Collector.
func (collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- descMessages
	ch <- descShovels
}

// Collect implements prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	s := c.s
	for outcome, label := range outcomeLabels {
		ch <- prometheus.MustNewConstMetric(descMessages, prometheus.CounterValue, float64(s.outcomes[outcome].Load()), label)
	}

	states := map[State]int{Running: 0, Blocked: 0}
	for _, w := range s.workers.Workers() {
		task, ok := w.(*shovelTask)
		if !ok {
			continue
		}
		if task.fault() != nil {
			states[Blocked]++
		} else {
			states[Running]++
		}
	}

	for state, n := range states {
		ch <- prometheus.MustNewConstMetric(descShovels, prometheus.GaugeValue, float64(n), string(state))
	}
}
