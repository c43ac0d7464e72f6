package definitions

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/preview"
)

// The settings of a log belong to its entry in topics. Without such an entry they belong to the queue of its name.

// logChange gives a log the settings that a file intends.
type logChange struct {
	stored *kernel.Topic // nil if the file creates the log
	next   kernel.Topic
	given  kernel.TopicConfig // the settings that the file gives, including the retention
	// isEarly is set if the change is also safe under the old policies, and so precedes the new ones.
	isEarly bool
}

// retentionFields has the field of a topic for each setting of the retention.
var retentionFields = map[string]string{kernel.RetentionMs: "retention_ms", kernel.RetentionBytes: "retention_bytes"}

// settingsOf returns a copy of a log's settings, with the actual retention if a queue's declaration has extended that.
// withFields also adds a retention that the topic was created with.
func settingsOf(t *kernel.Topic, withFields bool) TopicConfig {
	settings := TopicConfig{}
	maps.Copy(settings, t.Config)
	withFields = withFields && t.Log && !t.Retention.Evictable

	expected := t.Config.Override(metacache.DefaultRetention(t)).Limits()
	for name, value := range t.Retention.Limits() {
		if value != expected[name] && (withFields || t.Config.Has(name)) {
			settings[name] = strconv.FormatInt(value, 10)
		}
	}
	return settings
}

// compareLog adds the differences in the log of a listed topic or queue to its change, and records a logChange.
func (c *Changes) compareLog(change *objectChange) {
	queue := valueOf[queueEntry](c.file.byID[objectID{queueKind, change.VHost, change.Name}])
	topic := valueOf[Topic](c.file.byID[objectID{topicKind, change.VHost, change.Name}])
	l := &logChange{next: kernel.Topic{Tenant: change.VHost, Name: change.Name}}
	if t, ok := c.b.View.State().Topic(change.VHost, kernel.Plain, change.Name); ok && topology.IsLog(t) {
		l.stored, l.next = t, *t
	}

	isDeclared := queue != nil && l.next.Queue == nil
	if isDeclared {
		spec, _ := queue.resolve(c.defaultType(change.VHost)) // a Plan reports the error
		l.next.Queue = &kernel.Queue{Type: spec.Type, Durable: spec.Durable, Arguments: spec.Arguments}
	}

	var list []api.DefinitionsDifference
	var err error
	switch {
	case change.id.kind == topicKind:
		list, err = c.compareTopic(l, topic)
	case topic == nil && l.stored != nil:
		list, err = c.compareQueueLog(l, queue.TopicConfig)
	case len(queue.TopicConfig) > 0 && (topic != nil || change.Action == api.ActionUpdate):
		err = errNoOwnLog
	}
	if err != nil && (c.file.strict || l.stored != nil) { // the Plan of an import reports the rest
		c.file.report(c.file.strict, change.id.problem(err.Error()))
	}

	// The declaration of a queue can extend the retention of its topic, which is therefore set again.
	change.Differences = append(change.Differences, list...)
	if err == nil && (len(list) > 0 || (isDeclared && change.id.kind == topicKind)) {
		c.logs[change.id] = l
	}
}

var errNoOwnLog = errors.New("topic_config has no effect on a share address, on a temporary queue, or beside a topic of its name")

// defaultType returns the default queue type that a tenant will have.
func (c *Changes) defaultType(tenant string) (named kernel.QueueType) {
	id := objectID{vhostKind, "", tenant}
	if v := valueOf[vhostEntry](cmp.Or(c.file.byID[id], c.cluster.byID[id])); v != nil {
		named, _ = kernel.ParseQueueType(v.DefaultType)
	}
	return named
}

// configure sets l.given and l.next.Config from the settings of a file, and returns how they differ from have.
func (c *Changes) configure(l *logChange, name string, have, given TopicConfig) (_ []api.DefinitionsDifference, err error) {
	kept := kernel.TopicConfig{}
	for key, value := range have {
		isChosenByCluster := key == kernel.Placement && (l.next.DefaultPlacement || c.b.Settings().SpreadByDefault)
		if isChosenByCluster || c.options.KeepOmitted {
			kept[key] = value
		}
	}
	if l.given, err = kept.With(given.changes()); err != nil {
		return nil, err
	}

	l.next.Config = l.given
	return slices.DeleteFunc(keyDifferences(name, have, l.given), func(d api.DefinitionsDifference) bool {
		key := strings.TrimPrefix(d.Field, name+".")
		if retentionFields[key] != "" {
			return name == "config" // the fields of a topic show it
		}
		hasNodeDefault := key == kernel.MaxMessageBytes || key == kernel.ReplicationFactor
		return kernel.TopicConfig(have).Get(key) == l.given.Get(key) && (!hasNodeDefault || c.options.KeepOmitted)
	}), nil
}

func (c *Changes) compareQueueLog(l *logChange, given TopicConfig) ([]api.DefinitionsDifference, error) {
	have := settingsOf(l.stored, true)
	list, err := c.configure(l, "topic_config", have, given)
	for name := range retentionFields {
		if have[name] != l.given[name] || l.stored.Queue == nil {
			l.next.Retention = l.given.Override(metacache.DefaultRetention(&l.next))
		}
	}
	return list, err
}

func (c *Changes) compareTopic(l *logChange, v *Topic) ([]api.DefinitionsDifference, error) {
	list, err := c.configure(l, "config", TopicConfig(l.next.Config), v.Config)
	if err != nil {
		return nil, err
	}

	inFields := TopicConfig{}
	if v.Retention != nil {
		inFields[kernel.RetentionMs] = strconv.FormatInt(max(*v.Retention, -1), 10)
	}
	if v.RetentionBytes != nil {
		inFields[kernel.RetentionBytes] = strconv.FormatInt(cmp.Or(*v.RetentionBytes, -1), 10)
	}
	l.given, _ = l.given.With(inFields.changes()) // the values are valid

	l.next.Log = true
	base := metacache.DefaultRetention(&l.next)
	if c.options.KeepOmitted {
		base = l.next.Retention
	}
	l.next.Retention = l.given.Override(base)
	l.next.Partitions = cmp.Or(v.Partitions, api.Int(l.next.Partitions)).Int32()

	for name, value := range l.next.Config.Override(base).Limits() {
		if v.Config[name] != "" && value != l.next.Retention.Limits()[name] {
			return nil, fmt.Errorf("%s contradicts the setting %s; give one of them", retentionFields[name], name)
		}
	}
	if l.stored == nil {
		return nil, nil
	}

	l.next.Log = l.stored.Log || !bool(v.Implicit)
	if l.next.Log != l.stored.Log {
		list = append(list, api.DefinitionsDifference{Field: "declared_as_topic", Cluster: "false", File: "true"})
	}
	return append(list, differences(new(describeTopic(l.stored)), new(describeTopic(&l.next)), "config")...), nil
}

// write makes the change. It is idempotent.
func (l *logChange) write(conn *topology.Client) error {
	next := l.next
	t, ok := conn.Topic(next.Name)
	if ok && l.stored == nil {
		next.Config = t.Config // it may have got the default placement
	}

	if err := conn.ReplaceSettings(&next); err != nil || !ok || l.stored == nil || t.Partitions == next.Partitions {
		return err
	}
	return conn.AddPartitions(next.Name, next.Partitions, false)
}

// omittedLines returns the lines to add to an object of the kind k, for the omitted settings whose defaults would
// discard messages.
func (l *logChange) omittedLines(k *kind, planned *preview.Preview) (lines []string) {
	omitted, name := planned.ShortenedSettings(l.stored, &l.next), "topic_config"
	maps.DeleteFunc(omitted, func(setting, _ string) bool { return l.given.Has(setting) })
	if k == topicKind {
		name = "config"
		if age, ok := omitted[kernel.RetentionMs]; ok {
			lines = append(lines, "retention_ms: "+age)
			delete(omitted, kernel.RetentionMs)
		}
	}

	if len(omitted) > 0 {
		lines = append(lines, name+": "+jsonText(omitted))
	}
	return lines
}
