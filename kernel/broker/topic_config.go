package broker

import (
	"context"
	"maps"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// AlterConfig changes the settings of a resource and persists them before it returns.
// kind is KindTopic or KindGroup. It needs configure permission, and repeating it is harmless. Errors:
// CodeAccessRefused, CodeNotFound, CodeInvalid (unknown setting or invalid value).
func (c *Conn) AlterConfig(_ context.Context, kind, name string, update kernel.ConfigUpdate) error {
	if err := c.begin(); err != nil {
		return err
	}
	defer c.end()
	switch kind {
	case KindTopic:
		return c.alterTopic(name, update)
	case KindGroup:
		return c.alterGroupConfig(name, update)
	default:
		return kernel.Errorf(kernel.CodeNotImplemented, kind, name, "this kind of resource has no settings")
	}
}

func (c *Conn) alterTopic(name string, update kernel.ConfigUpdate) error {
	if err := c.allow(kernel.Configure, KindTopic, name); err != nil {
		return err
	}
	t := c.tenant
	defer t.names.lock(lockRequest{topicLockKey(name), true})()
	topic, err := c.FindTopic(name)
	if err != nil {
		return err
	}
	config := topic.Config
	if update.Replace {
		config = nil
	}
	if config, err = config.With(update.Changes); err != nil || update.ValidateOnly {
		return err
	}
	ctx, cancel := c.b.changeContext()
	defer cancel()
	if maps.Equal(config, topic.Config) {
		return t.setRetention(ctx, topic) // an earlier attempt may have failed after the catalog commit
	}
	next := *topic
	if isTemporary(topic) { // a configured topic must not vanish with its last subscriber
		next.Log, next.Auto, next.ExpiresAt = true, false, time.Time{}
		next.Retention = longerRetention(next.Retention, kernel.RetainWeek)
	}
	next.Configure(config)
	// The catalog commits first, so that no record is deleted by a setting that was not
	// stored. After a crash, startup copies the retention to the data group.
	if err = t.updateTopic(ctx, &next); err == nil {
		err = t.setRetention(ctx, &next)
	}
	return c.audited("topic.configure", name, err)
}
