package publish

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// An exchange log is a topic that stores the messages which pass through an exchange. That topic shares the appends of
// a message's other topics, so the record is encoded once per data group. Neither the log's topic nor the MQTT
// subscribers to its name count as matches.

// logMatch lists what a message reaches only through exchange logs. It can be reused.
type logMatch struct {
	routing.Match
	withheld []*routing.ExchangeLog // their users may not read the message
}

// logAccess holds the permissions of a log's user.
type logAccess struct {
	dir       *access.Directory
	rights    *access.Rights // nil if the user may not read the exchange or write to the topic
	publishes bool           // the user may publish to the MQTT topic with the name of the log's topic
}

// exchangeLogs applies the permissions of the logs' users. It is safe for concurrent use.
type exchangeLogs struct {
	access   sync.Map // *routing.ExchangeLog to *logAccess; cleared when a log changes
	withheld atomic.Uint64
}

func (logs *exchangeLogs) accessOf(dir *access.Directory, l *routing.ExchangeLog) *logAccess {
	if v, ok := logs.access.Load(l); ok && v.(*logAccess).dir == dir {
		return v.(*logAccess)
	}
	a := &logAccess{dir: dir, rights: topology.ExchangeLogRights(dir, (*catalog.ExchangeLog)(l))}
	a.publishes = topology.Sender{Rights: a.rights}.MayPublish(l.Topic)
	logs.access.Store(l, a)
	return a
}

// matchLogs sets dst to the topics and subscribers that msg reaches only through the exchange logs in m.Logs. m is the
// result of routing msg.
func (s *Service) matchLogs(dst *logMatch, table *routing.Table, m *routing.Match, msg *routing.Message) {
	dst.Release()
	dst.withheld = dst.withheld[:0]
	dir := s.cfg.View.Directory()
	for _, l := range m.Logs {
		topic, ok := table.Topic(kernel.Plain, l.Topic)
		if !ok || slices.Contains(m.Topics, topic) || slices.Contains(dst.Topics, topic) {
			continue
		}

		a := s.logs.accessOf(dir, l.ExchangeLog)
		if a.rights == nil || !l.Readable(msg, a.rights) {
			dst.withheld = append(dst.withheld, l.ExchangeLog)
			continue
		}

		dst.Topics = append(dst.Topics, topic)
		if a.publishes {
			table.AddLogSubscribers(&dst.Match, l, topic, msg)
		}
	}

	dst.Topics = slices.DeleteFunc(dst.Topics, func(t *routing.Topic) bool { return slices.Contains(m.Topics, t) })
	dst.Live = slices.DeleteFunc(dst.Live, func(s *routing.Subscription) bool { return slices.Contains(m.Live, s) })
	dst.Names = slices.DeleteFunc(dst.Names, func(n kernel.InboxName) bool {
		return slices.ContainsFunc(m.Names, func(other kernel.InboxName) bool { return other.Name == n.Name })
	})
}

// inboxTargets returns the appends for the persistent sessions that subscribe to the logs' topics.
func (l *logMatch) inboxTargets(s *Service) []target {
	if len(l.Names) == 0 {
		return nil
	}
	targets := s.appendInboxes(nil, l.Inboxes, slices.Clone(l.Names))
	for i := range targets {
		targets[i].forLog = true
	}
	return targets
}

// routeLogs is the part of a resolvedRoute that exchange logs add.
type routeLogs struct {
	logged   int      // topics and subscribers; they are in the route, but not in its count of matches
	inboxes  []target // not in the route's targets
	withheld []*routing.ExchangeLog
}

// addLogs adds to m the topics and subscribers that msg reaches through exchange logs. The result
// aliases buffer, which may be nil.
func (s *Service) addLogs(buffer *logMatch, table *routing.Table, m *routing.Match, msg *routing.Message) routeLogs {
	if len(m.Logs) == 0 || m.Dynamic {
		return routeLogs{}
	}
	if buffer == nil {
		buffer = new(logMatch)
	}
	s.matchLogs(buffer, table, m, msg)
	m.Topics = append(m.Topics, buffer.Topics...)
	m.Live = append(m.Live, buffer.Live...)
	m.Forward = append(m.Forward, buffer.Forward...)
	return routeLogs{logged: len(buffer.Topics) + len(buffer.Live), inboxes: buffer.inboxTargets(s), withheld: buffer.withheld}
}

// setLogs completes a route whose match addLogs has extended.
func (route *resolvedRoute) setLogs(logs routeLogs) {
	route.logs = logs
	route.matched -= logs.logged
}

// WithheldFromLogs returns how often this node has left a message out of an exchange log because of
// the permissions of the log's user.
func (s *Service) WithheldFromLogs() uint64 { return s.logs.withheld.Load() }

// reportWithheld counts and logs a message that is left out of logs.
func (s *Service) reportWithheld(logs []*routing.ExchangeLog) {
	for _, l := range logs {
		s.logs.withheld.Add(1)
		s.cfg.Discards.Add(kernel.DiscardOwnerDenied, 1, kernel.DiscardSource{
			Tenant:   l.Tenant,
			Exchange: l.Exchange,
			Queue:    l.Topic,
			User:     l.Owner.User(),
			Copy:     true,
		})
	}
}

// logInboxOutcome passes on the outcome of an append to one of routeLogs.inboxes. Whether a session
// wanted the message there does not decide whether the publish matched.
type logInboxOutcome struct{ kernel.Completion }

// Completed implements kernel.Completion.
func (o logInboxOutcome) Completed(token uint64, res kernel.Result) {
	res.Unmatched = false
	o.Completion.Completed(token, res)
}

// logReturned stores a mandatory message without matches in its exchange logs. returned is
// kernel.PublishOptions.Returned. If it is nil, logReturned waits for the outcome.
func (p *Publisher) logReturned(pub *publication, route *resolvedRoute, r *kernel.Record, returned *func(), token uint64) error {
	if route.logs.logged == 0 {
		p.s.reportWithheld(route.logs.withheld)
		p.observe(route, r)
		return nil
	}

	if returned != nil {
		j := &joint{to: p.sink, token: token, pending: 2} // one part for the logs, and one for the return to the client
		if _, err := p.send(pub, route, r, j, 0); err != nil {
			return err
		}
		*returned = j.Release
		return nil
	}

	outcome := make(chan error, 1)
	pub.append.more = false
	if _, err := p.send(pub, route, r, &callback{func(res kernel.Result) { outcome <- res.Err }}, 0); err != nil {
		return err
	}

	p.sent--
	pub.Burst.End()
	select {
	case err := <-outcome:
		return err
	case <-p.stop:
		return kernel.NewError(kernel.CodeUnknown, "the connection closed before the exchange log stored the message")
	}
}
