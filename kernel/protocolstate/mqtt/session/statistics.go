package session

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

const (
	// statisticsRoot begins the topics of the statistics, which have Mosquitto's names.
	statisticsRoot = "$SYS/broker/"
	// statisticsWait bounds the collection of the figures from all nodes.
	statisticsWait = time.Second
)

// figures returns those of a tenant's statistics whose topics match, by name. The counts omit
// nodes and data groups that do not answer. It returns CodeUnavailable if the home group has no leader.
func (s *Service) figures(t *metacache.Tenant, match func(topic string) bool) ([]kernel.Retained, error) {
	if len(s.format(&sessionpb.Counts{}, 0, match)) == 0 {
		return nil, nil
	}

	ctx, cancel := context.WithTimeout(s.ctx, statisticsWait)
	defer cancel()

	q := &sessionpb.Query{Tenant: []byte(t.Name())}
	totals := make(chan *sessionpb.Counts, 1)
	go func() {
		c, _ := s.sumCounts(ctx, t) // groups that do not answer are left out
		totals <- c
	}()
	retained, err := s.cfg.Retained.Count(ctx, t)
	if err != nil {
		return nil, kernel.NewError(kernel.CodeUnavailable, "failed to collect the $SYS statistics: %v", err)
	}

	var processes []kernel.ProcessID
	state := s.cfg.View.State()
	state.Processes(func(id kernel.ProcessID, _ string) {
		if !state.ProcessFenced(id) {
			processes = append(processes, id)
		}
	})
	traffic := make([]*sessionpb.Counts, len(processes))
	_ = forEach(processes, func(i int, id kernel.ProcessID) (err error) {
		traffic[i], err = s.peerAt(id).Traffic(ctx, q)
		return err
	})
	c := <-totals
	for _, n := range traffic {
		c.Received, c.Sent = c.Received+n.GetReceived(), c.Sent+n.GetSent()
	}

	return s.format(c, retained, match), nil
}

func (s *Service) format(c *sessionpb.Counts, retained int, match func(topic string) bool) (list []kernel.Retained) {
	now := s.cfg.Now()
	add := func(value string, names ...string) {
		for _, name := range names {
			name = statisticsRoot + name
			if match(name) {
				list = append(list, kernel.Retained{
					Name: name,
					Record: kernel.Record{
						Key:       []byte(name),
						Value:     []byte(value),
						Timestamp: now.UnixMilli(),
						Headers:   []kernel.Header{{Key: kernel.HeaderQoS, Value: []byte("0")}},
					},
				})
			}
		}
	}

	number := func(n int64, names ...string) { add(strconv.FormatInt(n, 10), names...) }
	add("trivium version "+s.cfg.Version, "version")
	add(strconv.Itoa(int(now.Sub(s.started).Seconds()))+" seconds", "uptime")
	number(c.Connected, "clients/connected", "clients/active")
	number(c.Sessions-c.Connected, "clients/disconnected", "clients/inactive")
	number(c.Sessions, "clients/total")
	number(c.MaxConnected, "clients/maximum")
	number(c.Subscriptions, "subscriptions/count")
	number(int64(retained), "retained messages/count")
	number(c.Received, "messages/received", "publish/messages/received")
	number(c.Sent, "messages/sent", "publish/messages/sent")
	slices.SortFunc(list, compareNames)
	return list
}

func compareNames(a, b kernel.Retained) int { return kernel.CompareTopics(a.Name, b.Name) }

// statistics publishes the figures of the tenants whose home is a manager's data group.
type statistics struct {
	*manager
	published map[[2]string]string // last value by tenant and topic
}

// publish publishes the figures that have changed and have readers.
func (s *statistics) publish() {
	last := s.published
	s.published = make(map[[2]string]string)
	for _, t := range s.cfg.View.Tenants() {
		if t.Home() != s.leader.Location() {
			continue
		}

		// After an error, the next run tries again.
		list, _ := s.figures(t, func(topic string) bool { return s.cfg.Publish.HasReaders(t, topic) })
		if len(list) == 0 {
			continue
		}

		p := s.cfg.Publish.System(t, systemOutcome{s.cfg.Discards, t.Name()})
		for _, r := range list {
			key, value := [2]string{t.Name(), r.Name}, string(r.Record.Value)
			if last[key] != value {
				if _, err := p.Send(r.Name, &r.Record, publish.Options{}, 0); err != nil {
					continue // the next run repeats it
				}
			}
			s.published[key] = value
		}
	}
}

// systemOutcome counts the statistics that could not be stored.
type systemOutcome struct {
	discards *kernel.Discards
	tenant   string
}

func (o systemOutcome) Completed(_ uint64, res kernel.Result) {
	if res.Err != nil {
		o.discards.Add(kernel.DiscardPublishFailed, 1, kernel.DiscardSource{Tenant: o.tenant, Topic: "$SYS", Err: res.Err})
	}
}

func (o systemOutcome) Flush() {}
