package topology

import (
	"cmp"
	"context"
	"maps"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// checkMigratedSettings refuses new settings for a topic that is being migrated, because the migration would replace
// them with those of its source. Only the placement may change.
func checkMigratedSettings(t *kernel.Topic, next kernel.TopicConfig) error {
	if !t.Migrating() {
		return nil
	}

	before, after := maps.Clone(t.Config), maps.Clone(next)
	delete(before, kernel.Placement)
	delete(after, kernel.Placement)
	if maps.Equal(before, after) {
		return nil
	}
	return kernel.Errorf(kernel.CodeNotAllowed, KindTopic, t.Name,
		"the topic has the settings of its source until its migration from Kafka is finished or aborted")
}

// IgnoreTopicDenials lets the user's patterns decide where an ACL denies an operation on a Kafka topic. It is
// for a migration, which imports such denials for the topics that it must create and write. It must be
// called before the client is used.
func (c *Client) IgnoreTopicDenials() { c.ignoresTopicDenials = true }

// CheckMigration returns why BeginMigration would fail for a topic, or nil. It changes nothing.
func (c *Client) CheckMigration(spec TopicSpec) error {
	err := cmp.Or(
		kernel.CheckNewTopicName(spec.Name), c.checkPartitions(spec),
		c.AllowByCluster(kernel.OpCreate, KindTopic, spec.Name), c.Allow(kernel.Write, KindTopic, spec.Name),
	)

	t, exists := c.s.view.State().Topic(c.tenant.Name(), kernel.Plain, spec.Name)
	if err != nil || !exists {
		return err
	}
	return checkMigratable(t, spec)
}

// checkMigratable returns CodePrecondition unless an existing topic can become the copy that spec describes.
func checkMigratable(t *kernel.Topic, spec TopicSpec) error {
	switch {
	case !IsLog(t) || !t.Log:
		return kernel.NewError(kernel.CodePrecondition, "a queue has its name")
	case t.Partitions > spec.Partitions:
		return kernel.NewError(kernel.CodePrecondition, "it has %d partitions here and %d in Kafka",
			t.Partitions, spec.Partitions)
	case t.Migration != nil && t.Migration.Source != spec.Migration.Source:
		return kernel.NewError(kernel.CodePrecondition, "it is the copy of another Kafka topic of that name")
	}
	return nil
}

// BeginMigration creates a topic that only a migration may write to, or makes an existing one such a topic. An existing
// topic gets the partitions and settings of spec, but keeps its placement. The caller checks that the topic has no
// records of its own. Errors: those of CreateTopic, and CodePrecondition.
func (c *Client) BeginMigration(ctx context.Context, spec TopicSpec) error {
	if _, exists := c.Topic(spec.Name); !exists {
		if _, err := c.CreateTopic(ctx, spec); kernel.CodeOf(err) != kernel.CodeExists {
			return err
		}
	}

	return c.changeTopic(kernel.OpAlterConfigs, spec.Name, "topic.migrate",
		func(_ *change, t *kernel.Topic) (*kernel.Topic, error) {
			if err := cmp.Or(checkMigratable(t, spec), c.checkPartitions(spec)); err != nil {
				return nil, err
			}

			change := kernel.ConfigChange{Op: kernel.ConfigDelete, Name: kernel.Placement}
			if t.Config.Has(kernel.Placement) {
				change = kernel.ConfigChange{Name: kernel.Placement, Value: t.Config[kernel.Placement]}
			}
			config, err := spec.Config.With([]kernel.ConfigChange{change})
			unchanged := t.Migrating() && t.Partitions == spec.Partitions && maps.Equal(config, t.Config)
			if err != nil || unchanged {
				return nil, err
			}

			next := c.s.grown(t, spec.Partitions)
			next.Config, next.Retention = config, spec.Retention
			if !t.Migrating() {
				next.Migration = spec.Migration
			}
			return next, nil
		})
}

// FollowPartitions grows a topic that is being migrated to the partition count of its source. Errors: those
// of AddPartitions.
func (c *Client) FollowPartitions(name string, count int32) error {
	return c.changeTopic(kernel.OpAlter, name, "topic.add_partitions", func(_ *change, t *kernel.Topic) (*kernel.Topic, error) {
		if err := c.checkPartitions(TopicSpec{Name: name, Partitions: count}); err != nil ||
			!t.Migrating() || count <= t.Partitions {
			return nil, err
		}
		return c.s.grown(t, count), nil
	})
}

// SetMigrationState sets the state and the failure of those of the topics that are being migrated. The
// caller checks permissions.
func (c *Client) SetMigrationState(ids []kernel.TopicID, state kernel.MigrationState, failure string) error {
	ctx, cancel := c.s.changeContext()
	defer cancel()

	return updateEach(ctx, c.s, c.tenant, ids, func(ch *change, id kernel.TopicID) {
		if t, ok := ch.state.TopicByID(id); ok && t.Migrating() {
			ch.lock(lockTopic, t.Name)
			next := *t
			next.Migration = &kernel.TopicMigration{Source: t.Migration.Source, State: state, Failure: failure}
			ch.add(catalog.PutTopic{Topic: next})
		}
	})
}
