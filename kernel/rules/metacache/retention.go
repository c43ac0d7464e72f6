package metacache

import (
	"math"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/metasvc/version"
)

// Retention returns a topic's effective retention, including its cleanup policy and
// timestamp type.
func (v *View) Retention(t *kernel.Topic) kernel.Retention {
	r := t.Config.Cleanup(v.RetentionLimits(t))
	r.LogAppendTime = t.Config.UsesLogAppendTime()
	r.NotesTimeOrder = t.Kind == kernel.Plain && v.State().Version() >= version.V2
	if t.Migrating() { // the start follows that of the source, whose consumers may still need the records
		r.Delete, r.Age, r.Bytes = false, 0, 0
	}
	if t.Migrating() && r.Compaction.Enabled { // old timestamps would cause one flush after the other
		r.Compaction.FlushAge, r.Compaction.FlushBytes = math.MaxInt64, math.MaxInt64
	}
	return r
}

// RetentionLimits returns the age and size limits that are in force for a topic. "Retention" in
// docs/reference/topics.md gives the precedence.
func (v *View) RetentionLimits(t *kernel.Topic) kernel.Retention {
	own := t.Retention
	if t.Queue != nil {
		if a := queuesettings.Find(t.Queue.Arguments, queuesettings.DedupWindow); a != nil {
			ms, _ := a.Value.(int64)
			own.Dedup = policy.Window(ms)
		}
	}

	effective := v.retentionPolicies(t)
	age, bytes := explicitRetention(t)
	r := effective.Retention(own, age, bytes)
	if isStream(t) {
		r = effective.StreamRetention(r)
	}
	if t.Queue != nil && t.OwnsRetention() {
		return policy.LongerRetention(r, own)
	}
	return r
}

// DescribeRetention returns the result of RetentionLimits as the values of kernel.RetentionMs and kernel.RetentionBytes,
// each with its source.
func (v *View) DescribeRetention(t *kernel.Topic) map[string]kernel.RetentionLimit {
	r, effective := v.RetentionLimits(t), v.retentionPolicies(t)
	declared, hasAge, hasSize := queuesettings.DeclaredRetention(t.Queue)
	describe := func(name string, hasArgument bool, key, streamKey string) kernel.RetentionLimit {
		value := r.Limits()[name]
		setter := effective.Setter(value, key)
		if isStream(t) {
			setter = effective.Setter(value, key, streamKey)
		}

		gives := func(other kernel.Retention) bool { return other.Limits()[name] == value }
		isStored := !t.Retention.Evictable && !gives(DefaultRetention(t))
		switch {
		case t.Config.Has(name) && gives(t.Config.Override(r)):
			return kernel.RetentionLimit{Value: t.Config.Int(name), Source: kernel.SourceSetting}
		case hasArgument && gives(declared):
			return kernel.RetentionLimit{Value: value, Source: kernel.SourceArgument}
		case setter != "":
			return kernel.RetentionLimit{Value: value, Source: kernel.SourcePolicy, Policy: setter}
		case isStored && t.Log && !t.Config.Has(name): // the topic was created with it
			return kernel.RetentionLimit{Value: value, Source: kernel.SourceSetting}
		case isStored && (t.QueueDeleted || t.KeepsHistory()) && !gives(kernel.RetainWeek):
			return kernel.RetentionLimit{Value: value, Source: kernel.SourceInherited}
		}
		return kernel.RetentionLimit{Value: value, Source: kernel.SourceDefault}
	}

	return map[string]kernel.RetentionLimit{
		kernel.RetentionMs:    describe(kernel.RetentionMs, hasAge, queuesettings.RetentionAge, queuesettings.MaxAge),
		kernel.RetentionBytes: describe(kernel.RetentionBytes, hasSize, queuesettings.RetentionBytes, queuesettings.MaxLengthBytes),
	}
}

// DefaultRetention returns the retention that a log has without settings and policies.
func DefaultRetention(t *kernel.Topic) kernel.Retention {
	declared, _, _ := queuesettings.DeclaredRetention(t.Queue)
	if t.OwnsRetention() {
		return policy.LongerRetention(declared, kernel.RetainWeek)
	}
	return declared
}

// retentionPolicies returns the policies that can change a topic's retention.
func (v *View) retentionPolicies(t *kernel.Topic) policy.Effective {
	subject := TopicSubject(t)
	if subject.Kind != policy.Queue || t.Kind != kernel.Plain || t.CollectsFilter() {
		return policy.Effective{}
	}
	return restrictOperatorRetention(v.policies(t.Tenant).For(subject), t)
}

func isStream(t *kernel.Topic) bool { return t.Queue != nil && t.Queue.Type == kernel.Stream }

// explicitRetention reports which limits of a topic its settings or its queue's declaration have chosen.
func explicitRetention(t *kernel.Topic) (age, bytes bool) {
	_, age, bytes = queuesettings.DeclaredRetention(t.Queue)
	return age || isStream(t) || t.Config.Has(kernel.RetentionMs), bytes || isStream(t) || t.Config.Has(kernel.RetentionBytes)
}

// restrictOperatorRetention removes the retention keys of the operator policy, unless they replace only the default of
// the queue on t. Either key would shorten what a user has asked for with the other. So beside a user's size limit, the
// operator's age applies only if it is above the default. A queue without history gets none.
func restrictOperatorRetention(e policy.Effective, t *kernel.Topic) policy.Effective {
	age, bytes := explicitRetention(t)
	_, ageByPolicy := policy.Value(e.Policy, queuesettings.RetentionAge)
	_, bytesByPolicy := policy.Value(e.Policy, queuesettings.RetentionBytes)
	hasSizeLimit := bytes || bytesByPolicy

	value, _ := policy.Value(e.Operator, queuesettings.RetentionAge)
	ms, _ := value.(int64)
	extends := t.Retention.Age > 0 && queuesettings.Milliseconds(ms) > t.Retention.Age

	switch {
	case t.Log, t.Retention.Delete, age, ageByPolicy, hasSizeLimit && !extends:
		return e.WithoutOperatorKeys(queuesettings.RetentionAge, queuesettings.RetentionBytes)
	case hasSizeLimit:
		return e.WithoutOperatorKeys(queuesettings.RetentionBytes)
	}
	return e
}
