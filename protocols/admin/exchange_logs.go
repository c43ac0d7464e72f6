package admin

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// Exchange logs are a Trivium extension.

// exchangeLogDefinition is an exchange log in responses and definitions files.
type exchangeLogDefinition struct {
	Exchange string `json:"exchange"`
	VHost    string `json:"vhost,omitempty"`
	Topic    string `json:"topic"`
	User     string `json:"user,omitempty"` // empty: no permissions apply
}

// exchangeLogInfo describes an exchange log.
type exchangeLogInfo struct {
	exchangeLogDefinition
	Partitions int32  `json:"partitions"`
	Retention  int64  `json:"retention_ms"`
	State      string `json:"state"`            // running or blocked
	Reason     string `json:"reason,omitempty"` // why it is blocked
}

// exchangeLog describes the log of an exchange, or returns nil.
func (s *Server) exchangeLog(vhost, exchange string) *exchangeLogInfo {
	state := s.broker.View.State()
	l, ok := state.ExchangeLog(vhost, exchange)
	if !ok {
		return nil
	}
	info := &exchangeLogInfo{exchangeLogDefinition: exchangeLogDefinition{l.Exchange, l.Tenant, l.Topic, l.User}, State: "running"}
	if t, ok := state.Topic(vhost, kernel.Plain, l.Topic); ok {
		info.Partitions = t.Partitions
		info.Retention = retentionMillis(t.Config.Cleanup(t.Retention))
	}
	if topology.ExchangeLogRights(s.broker.View.Directory(), vhost, l.Exchange, l.Topic, l.User) == nil {
		info.State = "blocked"
		info.Reason = fmt.Sprintf("user '%s' no longer exists, or may not read the exchange or write to the topic", l.User)
	}
	return info
}

// getExchangeLog is GET /api/exchanges/{vhost}/{name}/log.
func getExchangeLog(c *call) error {
	info := c.s.exchangeLog(c.args[0], c.args[1])
	if info == nil {
		return errNotFound
	}
	return writeObject(c, info)
}

// putExchangeLog is PUT /api/exchanges/{vhost}/{name}/log. The log gets the permissions of the
// caller or of the user that an administrator names, also if it replaces another user's. Partitions and retention also apply to an existing topic.
func putExchangeLog(c *call) error {
	var body struct {
		Topic      string   `json:"topic"`
		Partitions *flexInt `json:"partitions"`
		Retention  *int64   `json:"retention_ms"`
		User       string   `json:"user"`
	}
	if err := c.read(&body); err != nil {
		return err
	}
	vhost, exchange := c.args[0], pathExchange(c.args[1])
	if old := c.s.exchangeLog(vhost, exchange); old != nil {
		body.Topic = cmp.Or(body.Topic, old.Topic)
	}
	spec := topology.TopicSpec{Name: cmp.Or(body.Topic, topology.DefaultLogTopic(exchange)), Partitions: 1}
	var err error
	if spec.Retention, err = topicRetention(body.Retention); err != nil {
		return err
	}
	if body.Partitions != nil {
		spec.Partitions = partitions(*body.Partitions)
	}
	auditOf(c.r).add(fields{"topic": spec.Name})
	var created bool
	err = c.withConn(vhost, func(conn *broker.Conn) (err error) {
		topic, existed := conn.Topic(spec.Name)
		grow := existed && body.Partitions != nil && topic.Partitions != spec.Partitions
		if grow && topic.Log {
			if err := conn.AddPartitions(spec.Name, spec.Partitions, true); err != nil {
				return err
			}
		}
		if created, err = conn.PutExchangeLog(topology.ExchangeLogSpec{Exchange: exchange, Topic: spec, User: body.User}); err != nil {
			return err
		}
		if grow {
			if err := conn.AddPartitions(spec.Name, spec.Partitions, false); err != nil {
				return err
			}
		}
		if existed && body.Retention != nil {
			return conn.UpdateTopic(spec.Name, body.Retention)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return c.createdOrUpdated(created)
}

// deleteExchangeLog is DELETE /api/exchanges/{vhost}/{name}/log.
func deleteExchangeLog(c *call) error {
	err := c.withConn(c.args[0], func(conn *broker.Conn) error { return conn.DeleteExchangeLog(c.args[1]) })
	if err != nil {
		return err
	}
	return c.noContent()
}

// exchangeLogs writes the exchange logs of vhosts. tag returns the value of an element's vhost field.
func (e *exporter) exchangeLogs(vhosts []string, tag func(string) string) {
	e.array("exchange_logs", func(add func(any)) {
		for _, l := range e.c.s.status.ExchangeLogs(vhosts...) {
			add(exchangeLogDefinition{l.Exchange, tag(l.Tenant), l.Topic, l.User})
		}
	})
}

// addExchangeLog plans an exchange log of a definitions file. A missing topic is created.
func (p *importPlan) addExchangeLog(d *exchangeLogDefinition) error {
	exchange := pathExchange(d.Exchange)
	name := cmp.Or(d.Topic, topology.DefaultLogTopic(exchange))
	if err := cmp.Or(p.needVHost(d.VHost), topology.CheckExchangeLog(exchange, name)); err != nil {
		return err
	}
	if d.User != "" {
		if err := p.checkGrant(d.User, d.VHost); err != nil {
			return err
		}
	}
	if _, ok := p.routingType(d.VHost, exchange); !ok {
		return fmt.Errorf("no exchange '%s' in vhost '%s'", exchange, d.VHost)
	}
	if p.isOnlyQueue(d.VHost, name) {
		return fmt.Errorf("'%s' is a queue; an exchange log needs a topic of its own", name)
	}
	if err := p.addDestination(d.VHost, name); err != nil {
		return err
	}
	spec := topology.ExchangeLogSpec{Exchange: exchange, User: d.User, Topic: topology.TopicSpec{Name: name, Partitions: 1, Retention: kernel.RetainWeek}}
	p.exchangeLogs = append(p.exchangeLogs, inVHost[topology.ExchangeLogSpec]{d.VHost, spec})
	return nil
}

// isOnlyQueue reports whether a name will be that of a queue which was not created as a topic.
func (p *importPlan) isOnlyQueue(vhost, name string) bool {
	planned := p.queueNames[objectKey{vhost, name}]
	state := p.s.broker.View.State()
	if t, ok := state.Topic(vhost, kernel.Plain, name); ok {
		return !t.Log && (planned || topology.IsQueue(state, t))
	}
	return planned && !slices.ContainsFunc(p.topics, func(t inVHost[topology.TopicSpec]) bool { return t.vhost == vhost && t.object.Name == name })
}
