package admin

import (
	"cmp"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// Exchange logs are a Trivium extension.

// exchangeLogInfo describes an exchange log.
type exchangeLogInfo struct {
	definitions.ExchangeLog
	Partitions   int32  `json:"partitions"`
	Retention    int64  `json:"retention_ms"`
	State        string `json:"state"`            // running or blocked
	Reason       string `json:"reason,omitempty"` // why it is blocked
	OutlivesUser bool   `json:"outlives_user"`
}

// exchangeLog describes the log of an exchange, or returns nil.
func (s *Server) exchangeLog(vhost, exchange string) *exchangeLogInfo {
	state := s.broker.View.State()
	l, ok := state.ExchangeLog(vhost, exchange)
	if !ok {
		return nil
	}

	info := &exchangeLogInfo{ExchangeLog: definitions.ExchangeLog{Exchange: l.Exchange, VHost: l.Tenant, Topic: l.Topic, User: l.Owner.User()}, State: "running"}
	if t, ok := state.Topic(vhost, kernel.Plain, l.Topic); ok {
		info.Partitions = t.Partitions
		info.Retention = retentionMillis(t.Config.Cleanup(t.Retention))
	}
	info.OutlivesUser = s.broker.View.Directory().Outlives(l.Owner, l.Tenant)
	if d := s.broker.View.Directory().OwnerRights(l.Owner, l.Tenant, "").ExchangeLog(l.Exchange, l.Topic); !d.Allowed {
		info.State = "blocked"
		info.Reason = fmt.Sprintf("user '%s' no longer exists, or lacks %s on %s '%s'", l.Owner.User(), d.Need.Permission, d.Need.Kind, d.Need.Name)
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
		Topic      string           `json:"topic"`
		Partitions *definitions.Int `json:"partitions"`
		Retention  *int64           `json:"retention_ms"`
		User       string           `json:"user"`
	}

	if err := c.read(&body); err != nil {
		return err
	}
	vhost, exchange := c.args[0], definitions.ExchangeName(c.args[1])
	if old := c.s.exchangeLog(vhost, exchange); old != nil {
		body.Topic = cmp.Or(body.Topic, old.Topic)
	}

	spec := topology.TopicSpec{Name: cmp.Or(body.Topic, topology.DefaultLogTopic(exchange)), Partitions: 1}
	var err error
	if spec.Retention, err = topicRetention(body.Retention); err != nil {
		return err
	}

	if body.Partitions != nil {
		spec.Partitions = body.Partitions.Int32()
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
		if created, err = conn.PutExchangeLog(topology.ExchangeLogSpec{Exchange: exchange, Topic: spec, Owner: kernel.NewOwner(body.User)}); err != nil {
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
			kept := definitions.DescribeKept(l.Owner)
			add(definitions.ExchangeLog{Exchange: l.Exchange, VHost: tag(l.Tenant), Topic: l.Topic, User: l.Owner.User(), Kept: kept})
		}
	})
}
