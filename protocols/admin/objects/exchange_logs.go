package objects

import (
	"cmp"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// Exchange logs are a Trivium extension. An exchange log stores the messages that are published to an exchange in a
// topic.

// exchangeLog describes the log of an exchange, or returns nil.
func exchangeLog(s *request.Backend, vhost, exchange string) *api.ExchangeLog {
	state := s.Broker.View.State()
	l, ok := state.ExchangeLog(vhost, exchange)
	if !ok {
		return nil
	}

	info := &api.ExchangeLog{
		ExchangeLogDefinition: api.ExchangeLogDefinition{Exchange: l.Exchange, VHost: l.Tenant, Topic: l.Topic, User: l.Owner.User()},
		State:                 "running",
	}
	if t, ok := state.Topic(vhost, kernel.Plain, l.Topic); ok {
		info.Partitions = t.Partitions
		info.Retention = describeRetention(s, t).Retention
	}
	info.OutlivesUser = s.Broker.View.Directory().Outlives(l.Owner, l.Tenant)
	if d := s.Broker.View.Directory().OwnerRights(l.Owner, l.Tenant, "").ExchangeLog(l.Exchange, l.Topic); !d.Allowed {
		info.State = "blocked"
		info.Reason = fmt.Sprintf("user '%s' no longer exists, or lacks %s on %s '%s'",
			l.Owner.User(), d.Need.Permission, d.Need.Kind, d.Need.Name)
	}
	return info
}

func getExchangeLog(c *request.Caller, req *api.ObjectPath) (*api.ExchangeLog, error) {
	info := exchangeLog(c.Backend, req.VHost, req.Name)
	if info == nil {
		return nil, rest.ErrNotFound
	}
	return info, nil
}

// putExchangeLog starts or changes the log of an exchange. The log gets the permissions of the caller, or of the user
// that an administrator names, even if it replaces another user's log. Partitions and retention also apply to an
// existing topic.
func putExchangeLog(c *request.Caller, req *api.PutExchangeLogRequest) (api.PutResult, error) {
	vhost, exchange := req.VHost, definitions.ExchangeName(req.Name)
	// A request without a topic keeps the log's current topic, and does not go back to the default.
	if old := exchangeLog(c.Backend, vhost, exchange); old != nil {
		req.Body.Topic = cmp.Or(req.Body.Topic, old.Topic)
	}

	spec := topology.TopicSpec{Name: cmp.Or(req.Body.Topic, topology.DefaultLogTopic(exchange)), Partitions: 1}
	var err error
	if spec.Retention, err = topicRetention(req.Body.Retention); err != nil {
		return api.PutResult{}, err
	}

	if req.Body.Partitions != nil {
		spec.Partitions = req.Body.Partitions.Int32()
	}
	c.Audit(request.Fields{"topic": spec.Name})
	log := topology.ExchangeLogSpec{Exchange: exchange, Topic: spec, Owner: kernel.NewOwner(req.Body.User)}

	var created bool
	steps := func(client *topology.Client) (err error) {
		topic, existed := client.Topic(spec.Name)
		if created, err = client.PutExchangeLog(log); err != nil || !existed {
			return err
		}
		if req.Body.Partitions != nil && topic.Partitions != spec.Partitions {
			err = client.AddPartitions(spec.Name, spec.Partitions, false)
		}
		if err != nil || req.Body.Retention == nil {
			return err
		}
		return client.UpdateTopic(spec.Name, req.Body.Retention)
	}
	err = c.WithConn(vhost, func(conn *broker.Conn) error { return changeInSteps(c, req.LossGuard, conn, steps) })
	return api.PutResult{Created: created}, err
}

func deleteExchangeLog(c *request.Caller, req *api.ObjectPath) (api.NoContent, error) {
	err := c.WithConn(req.VHost, func(conn *broker.Conn) error { return conn.DeleteExchangeLog(req.Name) })
	return api.NoContent{}, err
}
