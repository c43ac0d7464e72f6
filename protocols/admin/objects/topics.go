package objects

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// Topics and groups are Trivium extensions. They follow the style of RabbitMQ's resources.

func describeTopic(c *request.Caller, t *status.Topic) api.Topic {
	info := api.Topic{
		Name:        t.Name,
		VHost:       t.Tenant,
		ID:          t.ID.String(),
		Kind:        topicKinds[t.Kind],
		Partitions:  t.Partitions,
		Durable:     !t.Volatile(),
		Queue:       t.Queue != nil,
		Auto:        t.Auto,
		Groups:      t.Groups,
		Replicas:    c.Placement(t.Location, t.Stats != nil),
		Compacted:   t.Config.Compacts(),
		Migrating:   t.Migrating(),
		SharedNames: describeNames(t.Topic),
	}
	info.RetentionInForce = describeRetention(c.Backend, t.Topic)
	if t.Config.Spreads() {
		info.Placement = kernel.PlacementSpread
	}
	if t.Stats != nil {
		info.TopicStats = &api.TopicStats{
			Transaction: newOpenTransaction(t.Stats.Transaction),
			Published:   t.Stats.Measure.Count(statuspb.Published),
			PublishRate: t.Stats.Measure.Rate(statuspb.Published),
			RateUnknown: t.Stats.Measure.LacksRate(statuspb.Published),
			Messages:    t.Length(),
			Space:       newSpaceInfo(t.Stats.Space),
		}
	}
	return info
}

func describeRetention(s *request.Backend, t *kernel.Topic) api.RetentionInForce {
	limits := s.Broker.View.DescribeRetention(t)
	age, size := limits[kernel.RetentionMs], limits[kernel.RetentionBytes]
	if !t.Config.Deletes() { // cleanup.policy turns both limits off
		age = kernel.RetentionLimit{Value: -1, Source: kernel.SourceSetting}
		size = age
	}

	return api.RetentionInForce{
		Retention:      kernel.RetainMillis(age.Value).Millis(),
		AgeSource:      age.Source,
		AgePolicy:      age.Policy,
		RetentionBytes: max(size.Value, -1),
		BytesSource:    size.Source,
		BytesPolicy:    size.Policy,
	}
}

func describePartitions(c *request.Caller, t *status.Topic) []api.Partition {
	list := []api.Partition{}
	for i, b := range t.Stats.GetPartitions() {
		info := api.Partition{Partition: i, Start: b.Start, End: b.End}
		if t.Spread != nil {
			info.Replicas = new(c.Placement(t.LocationOf(int32(i)), true))
		}
		list = append(list, info)
	}
	return list
}

// measureTopics sets the Stats of topics and returns them.
func measureTopics(c *request.Caller, topics []status.Topic) []status.Topic {
	c.Status.MeasureTopics(c.Ctx, topics)
	return topics
}

func listTopics(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.Topic], error) {
	vhosts := c.SelectedVHosts(req.VHost)
	return rest.Listing[status.Topic, api.Topic]{
		All:  c.Status.Topics(func(t *kernel.Topic) bool { return isListed(t, vhosts) }),
		Name: func(t *status.Topic) string { return t.Name },
		Show: func(t *status.Topic) api.Topic { return describeTopic(c, t) },
		Load: func(rows []status.Topic, column string) {
			if column != "name" {
				measureTopics(c, rows)
			}
		},
	}.Rows(), nil
}

func getTopic(c *request.Caller, req *api.ObjectPath) (*api.TopicDetails, error) {
	for _, kind := range []kernel.TopicKind{kernel.Plain, kernel.Linked, kernel.Filter} {
		if t, ok := c.Status.Topic(req.VHost, kind, req.Name); ok && !t.Internal {
			t = measureTopics(c, []status.Topic{t})[0]
			return &api.TopicDetails{Topic: describeTopic(c, &t), Parts: describePartitions(c, &t)}, nil
		}
	}
	return nil, rest.ErrNotFound
}

// putTopic creates a topic, or changes the retention and the config of an existing one.
func putTopic(c *request.Caller, req *api.PutTopicRequest) (api.PutResult, error) {
	spec, err := newTopicSpec(req.Name, &req.Body)
	if err != nil {
		return api.PutResult{}, err
	}

	created := true
	err = c.WithConn(req.VHost, func(conn *broker.Conn) error {
		_, err := conn.CreateTopic(c.Ctx, spec)
		if kernel.CodeOf(err) != kernel.CodeExists {
			return err
		}

		created = false
		t, ok := c.Status.Topic(req.VHost, kernel.Plain, req.Name)
		if !ok {
			return rest.ErrNotFound
		}
		return updateTopic(c, conn, t.Topic, &req.Body, req.LossGuard)
	})
	return api.PutResult{Created: created}, err
}

func newTopicSpec(name string, body *api.TopicSettings) (topology.TopicSpec, error) {
	spec := topology.TopicSpec{Name: name, Partitions: 1}
	if body.Partitions != nil {
		spec.Partitions = body.Partitions.Int32()
	}

	retention, err := topicRetention(body.Retention)
	if err != nil {
		return spec, err
	}
	changes, err := settingChanges(body, nil)
	if err != nil {
		return spec, err
	}

	spec.Config, err = spec.Config.With(changes)
	spec.Retention = spec.Config.Override(retention)
	return spec, err
}

// updateTopic applies valid settings to an existing topic, and makes it permanent. Partitions and placement must
// match if they are given.
func updateTopic(c *request.Caller, conn *broker.Conn, t *kernel.Topic, body *api.TopicSettings, guard api.LossGuard) error {
	switch {
	case body.Partitions != nil && t.Partitions != body.Partitions.Int32():
		return kernel.Errorf(kernel.CodePrecondition, "topic", t.Name, "topic '%s' has %d partitions", t.Name, t.Partitions)
	case body.Placement != "" && t.Config.Spreads() != (body.Placement == kernel.PlacementSpread):
		return kernel.Errorf(kernel.CodePrecondition, "topic", t.Name, "topic '%s' has %s=%s",
			t.Name, kernel.Placement, t.Config.Get(kernel.Placement))
	case !topology.IsLog(t):
		return kernel.Errorf(kernel.CodePrecondition, "topic", t.Name, "'%s' is an exclusive or a non-durable auto-delete queue",
			t.Name)
	}

	// GET shows the limits in force, which need not be settings. A client that sends them back must not overwrite any.
	shown, keepsCleanup := describeRetention(c.Backend, t), body.Compacted != nil && *body.Compacted == t.Config.Compacts()
	if keepsCleanup && request.ValueOf(body.Retention) == shown.Retention {
		body.Retention = nil
	}
	if keepsCleanup && request.ValueOf(body.RetentionBytes) == shown.RetentionBytes {
		body.RetentionBytes = nil
	}

	body.Placement = "" // it matches
	changes, err := settingChanges(body, t.Config)
	if err != nil {
		return err
	}
	return changeInSteps(c, guard, conn, func(client *topology.Client) error {
		if len(changes) > 0 {
			if err := client.AlterConfig(c.Ctx, topology.KindTopic, t.Name, kernel.ConfigUpdate{Changes: changes}); err != nil {
				return err
			}
		}
		return client.UpdateTopic(t.Name, body.Retention)
	})
}

// topicRetention returns the retention of a new topic for retention_ms, which may be nil.
func topicRetention(ms *int64) (kernel.Retention, error) {
	switch {
	case ms == nil:
		return kernel.RetainWeek, nil
	case *ms < -1:
		return kernel.Retention{}, rest.BadRequest(
			"retention_ms must be positive, -1 (unlimited) or 0 (delete when acknowledged)")
	}
	return kernel.RetainMillis(*ms), nil
}

func deleteTopic(c *request.Caller, req *api.ObjectPath) (api.NoContent, error) {
	err := c.WithConn(req.VHost, func(conn *broker.Conn) error { return conn.DeleteTopic(c.Ctx, req.Name) })
	if kernel.CodeOf(err) == kernel.CodeNotFound && err != nil {
		return api.NoContent{}, rest.ErrNotFound
	}
	return api.NoContent{}, err
}
