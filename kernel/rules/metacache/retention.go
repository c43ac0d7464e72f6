package metacache

import (
	"math"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// Retention returns a topic's effective retention, including its cleanup policy and
// timestamp type.
func (v *View) Retention(t *kernel.Topic) kernel.Retention {
	r := t.Config.Cleanup(v.RetentionLimits(t))
	r.LogAppendTime = t.Config.UsesLogAppendTime()
	if t.Migrating() { // the start follows that of the source, whose consumers may still need the records
		r.Delete, r.Age, r.Bytes = false, 0, 0
	}
	if t.Migrating() && r.Compaction.Enabled { // old timestamps would cause one flush after the other
		r.Compaction.FlushAge, r.Compaction.FlushBytes = math.MaxInt64, math.MaxInt64
	}
	return r
}

// RetentionLimits returns a topic's age and size limits, including policies if it is a queue.
func (v *View) RetentionLimits(t *kernel.Topic) kernel.Retention {
	own, subject := t.Retention, TopicSubject(t)
	if a := argument(t, queuesettings.DedupWindow); a != nil {
		ms, _ := a.Value.(int64)
		own.Dedup = policy.Window(ms)
	}
	if subject.Kind != policy.Queue || t.Kind != kernel.Plain || t.CollectsFilter() {
		return own
	}

	effective := restrictOperatorRetention(v.policies(t.Tenant).For(subject), t)
	age, bytes := explicitRetention(t)
	r := effective.Retention(own, age, bytes)
	if subject.Type == kernel.Stream {
		r = effective.StreamRetention(r)
	}
	if t.KeepsHistory() {
		return policy.LongerRetention(r, own)
	}
	return r
}

// argument returns an argument of the queue on a topic, or nil.
func argument(t *kernel.Topic, name string) *kernel.Argument {
	if t.Queue == nil {
		return nil
	}
	return queuesettings.Find(t.Queue.Arguments, name)
}

// explicitRetention reports which limits of a topic its settings or its queue's declaration have chosen.
func explicitRetention(t *kernel.Topic) (age, bytes bool) {
	isStream := t.Queue != nil && t.Queue.Type == kernel.Stream
	age = isStream || argument(t, queuesettings.Retention) != nil || t.Config.Has(kernel.RetentionMs)
	bytes = isStream || argument(t, queuesettings.RetentionBytes) != nil || t.Config.Has(kernel.RetentionBytes)
	return age, bytes
}

// restrictOperatorRetention removes the retention keys of the operator policy, unless they replace only the default of
// the queue on t. Either key would shorten what a user has asked for with the other. So beside a user's size limit, the
// operator's age applies only if it is above the default.
func restrictOperatorRetention(e policy.Effective, t *kernel.Topic) policy.Effective {
	age, bytes := explicitRetention(t)
	_, ageByPolicy := policy.Value(e.Policy, queuesettings.RetentionAge)
	_, bytesByPolicy := policy.Value(e.Policy, queuesettings.RetentionBytes)
	hasSizeLimit := bytes || bytesByPolicy

	value, _ := policy.Value(e.Operator, queuesettings.RetentionAge)
	ms, _ := value.(int64)
	extends := t.Retention.Age > 0 && queuesettings.Milliseconds(ms) > t.Retention.Age

	switch {
	case t.Log, age, ageByPolicy, hasSizeLimit && !extends:
		return e.WithoutOperatorKeys(queuesettings.RetentionAge, queuesettings.RetentionBytes)
	case hasSizeLimit:
		return e.WithoutOperatorKeys(queuesettings.RetentionBytes)
	}
	return e
}
