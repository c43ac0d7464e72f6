package objects

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/match"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

// matchPolicy returns the handler that reports what a policy would match, without setting the policy. The report needs
// no filtering: it names only queues, topics and exchanges of the path's tenant, and the caller can list all of those.
func matchPolicy(operator bool) request.Handler[api.PutPolicyRequest, *api.MatchReport] {
	return func(c *request.Caller, req *api.PutPolicyRequest) (*api.MatchReport, error) {
		c.RefusalRecorded = true // this is only a preview, so its errors are not recorded as refusals
		p, err := definitions.ParsePolicy(&req.Body, req.VHost, operator, req.Name)
		if err != nil {
			return nil, err
		}

		p.Author = policyAuthor(c, p.Tenant)
		tried, err := tryChange(c, req.LossGuard, p.Tenant, func(s *topology.Service) error { return s.PutPolicy(c.Ctx, p) })
		if err != nil {
			return nil, err
		}
		return new(match.Policy(c.Ctx, tried.Now.View, tried.After.View, p.Tenant, operator, p.Name)), nil
	}
}

// StoredObjects implements match.Stored for an administrator.
type StoredObjects struct{ Caller *request.Caller }

// KafkaNames returns a tenant's transactional IDs if resource is of that type, and otherwise its consumer groups.
func (s StoredObjects) KafkaNames(ctx context.Context, tenant string, resource kernel.ResourceType) (names []string, _ error) {
	if resource == kernel.ResourceTransactionalID {
		found, err := s.Caller.Broker.Transactions.List(ctx, tenant, transaction.Query{})
		for i := range found {
			names = append(names, found[i].ID)
		}
		return names, err
	}

	found, err := s.Caller.Broker.ConsumerGroups.ListOffsets(ctx, tenant)
	for i := range found {
		names = append(names, found[i].Name)
	}
	return names, err
}

// RetainedTopics lists only what the administrator's own permissions let it browse.
func (s StoredObjects) RetainedTopics(ctx context.Context, tenant, filter string, fn func(topic string) bool) error {
	conn, err := s.Caller.Connect(tenant)
	if err != nil {
		return nil // the administrator has no access to the tenant
	}
	defer conn.Close()

	err = s.Caller.Broker.Retained.Browse(ctx, conn.Client, filter, "", func(topic string, _ *kernel.Record) bool {
		return fn(topic)
	})
	if kernel.CodeOf(err) == kernel.CodeAccessRefused {
		return nil
	}
	return err
}

// Exceeds reports whether a topic takes more than bytes on disk and in the bucket, or cannot be measured.
func (s StoredObjects) Exceeds(t *kernel.Topic, bytes int64) bool {
	topics := []status.Topic{{Topic: t}}
	s.Caller.Status.MeasureTopics(context.WithoutCancel(s.Caller.Ctx), topics) // a comparison may exceed the request's timeout
	space := topics[0].Stats.GetSpace()
	return topics[0].Stats == nil || space.GetDisk()+space.GetBucket() > bytes
}

// Activity returns the connections and MQTT sessions of a user.
func (s StoredObjects) Activity(user string) (has match.Activity, _ error) {
	c := s.Caller
	for _, x := range Connections(c, &statuspb.ConnectionsRequest{User: []byte(user)}) {
		has.Connections = append(has.Connections, string(x.Name))
	}

	l, err := NewSessionList(c, &api.ListMQTTSessionsRequest{User: user}, api.ListOptions{})
	if err != nil {
		return has, err
	}
	deadline := time.Now().Add(match.MaxTime)
	for err == nil && !l.Done() && len(has.Sessions) < MaxIdentitySessions && time.Now().Before(deadline) {
		var sessions []status.Session
		sessions, err = l.Next(MaxIdentitySessions)
		for _, s := range DescribeSessions(c, sessions, false) {
			has.Sessions = append(has.Sessions, s.ClientID)
		}
	}
	has.Partial = !l.Done() || len(l.scan.Missing) > 0
	return has, nil
}

// MaxIdentitySessions is how many MQTT sessions a listing of identities examines.
const MaxIdentitySessions = 2000
