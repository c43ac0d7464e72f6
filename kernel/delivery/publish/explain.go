package publish

import (
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// Probe describes a message that is routed but not published.
type Probe struct {
	// Name is an MQTT topic name. If it is empty, the message goes to Exchange with Key.
	Name          string
	Exchange, Key string
	Record        *kernel.Record
	Options       kernel.PublishOptions // only Keys and Fields are used
}

// Explanation says where a Probe would go.
type Explanation struct {
	routing.Trace
	Topics  []*routing.Topic // includes those of shared subscriptions, but not those of Logs
	Logs    []ExplainedLog
	Inboxes []*routing.Topic // whose sessions may subscribe to one of Names
}

// ExplainedLog is an exchange log that a Probe reaches.
type ExplainedLog struct {
	*routing.ExchangeLog
	Withheld bool // its user may not read the message
}

// Explain routes p as for a publisher with all permissions, and as if its delay had passed. It
// stores and counts nothing. Errors: CodeNotFound.
func (s *Service) Explain(tenant string, p Probe) (*Explanation, error) {
	t, ok := s.cfg.View.Tenant(tenant)
	if !ok {
		return nil, topology.NoTenant(tenant)
	}

	table := t.Table()
	r := *p.Record
	r.Headers = slices.DeleteFunc(slices.Clone(r.Headers), func(h kernel.Header) bool { return h.Key == kernel.HeaderDelay })

	x := &Explanation{}
	m := routing.Match{Trace: &x.Trace}
	msg := routing.Message{Key: p.Key, More: p.Options.Keys, Record: &r, Fields: p.Options.Fields, Draw: rand.Uint64(), System: kernel.IsSystem(p.Name)}
	switch queue, toQueue := strings.CutPrefix(p.Name, kernel.QueueAddressPrefix); {
	case toQueue:
		if topic, ok := table.Topic(kernel.Plain, queue); ok && !topic.Internal {
			m.Topics = append(m.Topics, topic)
		}
	case p.Name != "":
		table.RouteName(&m, p.Name, &msg)
	case !table.Route(&m, p.Exchange, &msg):
		return nil, topology.NoExchange(tenant, p.Exchange)
	}

	logs := logMatch{Match: routing.Match{Trace: &x.Trace}}
	s.matchLogs(&logs, table, &m, &msg)
	for _, l := range m.Logs {
		x.Logs = append(x.Logs, ExplainedLog{l.ExchangeLog, slices.Contains(logs.withheld, l.ExchangeLog)})
	}

	x.Topics = append(m.Topics, slices.DeleteFunc(logs.Topics, func(t *routing.Topic) bool { return t.Kind == kernel.Plain })...)
	x.Inboxes = m.Inboxes
	for _, inbox := range logs.Inboxes {
		if !slices.Contains(x.Inboxes, inbox) {
			x.Inboxes = append(x.Inboxes, inbox)
		}
	}
	return x, nil
}
