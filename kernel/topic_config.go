package kernel

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/storage/record"
)

// TopicConfig holds the settings that were set explicitly on a topic, by name, with
// validated values in canonical form. Names and values are those of Kafka's topic
// configs, except for Placement and ReplicationFactor. A TopicConfig is immutable, and nil if nothing is set.
type TopicConfig map[string]string

// Names of the topic settings that have an effect.
const (
	CleanupPolicy      = "cleanup.policy"
	CompressionType    = "compression.type"
	DeleteRetentionMs  = "delete.retention.ms"
	MaxCompactionLagMs = "max.compaction.lag.ms"
	MaxMessageBytes    = "max.message.bytes"
	MinCompactionLagMs = "min.compaction.lag.ms"
	MinDirtyRatio      = "min.cleanable.dirty.ratio"
	Placement          = "placement"
	ReplicationFactor  = "replication.factor" // the number of replicas that Kafka clients are shown
	RetentionBytes     = "retention.bytes"
	RetentionMs        = "retention.ms"
	SegmentBytes       = "segment.bytes"
	SegmentMs          = "segment.ms"
	TimestampAfterMs   = "message.timestamp.after.max.ms"
	TimestampBeforeMs  = "message.timestamp.before.max.ms"
	TimestampDiffMs    = "message.timestamp.difference.max.ms"
	TimestampType      = "message.timestamp.type"
)

// Values of the topic config "placement".
const (
	PlacementSingle = "single" // all partitions are in one data group
	PlacementSpread = "spread" // see Topic.Spread
)

// SettingType is the type of a setting's value.
type SettingType uint8

// The types of settings. A list is separated by commas.
const (
	BoolSetting SettingType = iota
	StringSetting
	Int32Setting
	Int64Setting
	FloatSetting
	ListSetting
)

// TopicSetting defines one topic setting.
type TopicSetting struct {
	Name    string
	Type    SettingType
	Default string
	// Legacy marks a setting that Kafka 4.0 removed. It is accepted for clients written
	// against 3.x, and listed only on topics that have it.
	Legacy bool

	min, max int64             // range of an integer; max 0 is the limit of the type
	choices  []string          // allowed values of a string or of a list's items
	valid    func(string) bool // further check of a value or list item; may be nil
	want     string            // describes the values that valid accepts
}

const maxInt64Text = "9223372036854775807"

// maxSettingBytes limits a value, because all settings are kept in the catalog.
const maxSettingBytes = 4096

// TopicSettings lists all topic settings, sorted by name. It must not be modified.
var TopicSettings = []TopicSetting{
	{Name: CleanupPolicy, Type: ListSetting, Default: "delete", choices: []string{"compact", "delete"}},
	{
		Name:    "compression.gzip.level",
		Type:    Int32Setting,
		Default: "-1",
		min:     -1,
		max:     9,
		valid:   func(v string) bool { return v != "0" },
		want:    "-1 or 1 to 9",
	},
	{Name: "compression.lz4.level", Type: Int32Setting, Default: "9", min: 1, max: 17},
	{
		Name:    CompressionType,
		Type:    StringSetting,
		Default: "producer",
		choices: []string{"uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"},
	},
	{Name: "compression.zstd.level", Type: Int32Setting, Default: "3", min: -131072, max: 22},
	{Name: DeleteRetentionMs, Type: Int64Setting, Default: "86400000"},
	{Name: "file.delete.delay.ms", Type: Int64Setting, Default: "60000"},
	{Name: "flush.messages", Type: Int64Setting, Default: "1", min: 1}, // nothing is acknowledged before it is synced
	{Name: "flush.ms", Type: Int64Setting, Default: "0"},
	{
		Name:  "follower.replication.throttled.replicas",
		Type:  ListSetting,
		valid: isThrottledReplica,
		want:  "* or PARTITION:BROKER",
	},
	{Name: "index.interval.bytes", Type: Int32Setting, Default: "4096"},
	{Name: "leader.replication.throttled.replicas", Type: ListSetting, valid: isThrottledReplica, want: "* or PARTITION:BROKER"},
	{Name: "local.retention.bytes", Type: Int64Setting, Default: "-2", min: -2},
	{Name: "local.retention.ms", Type: Int64Setting, Default: "-2", min: -2},
	{Name: MaxCompactionLagMs, Type: Int64Setting, Default: maxInt64Text, min: 1},
	{Name: MaxMessageBytes, Type: Int32Setting, Default: "1048588"},
	{Name: "message.downconversion.enable", Type: BoolSetting, Default: "true", Legacy: true},
	{Name: "message.format.version", Type: StringSetting, Default: "3.0-IV1", Legacy: true},
	{Name: TimestampAfterMs, Type: Int64Setting, Default: "3600000"},
	{Name: TimestampBeforeMs, Type: Int64Setting, Default: maxInt64Text},
	{Name: TimestampDiffMs, Type: Int64Setting, Default: maxInt64Text, Legacy: true},
	{Name: TimestampType, Type: StringSetting, Default: "CreateTime", choices: []string{"CreateTime", "LogAppendTime"}},
	{Name: MinDirtyRatio, Type: FloatSetting, Default: "0.5"},
	{Name: MinCompactionLagMs, Type: Int64Setting, Default: "0"},
	{Name: "min.insync.replicas", Type: Int32Setting, Default: "1", min: 1},
	{Name: Placement, Type: StringSetting, Default: PlacementSingle, choices: []string{PlacementSingle, PlacementSpread}},
	{Name: "preallocate", Type: BoolSetting, Default: "false"},
	{Name: "remote.log.copy.disable", Type: BoolSetting, Default: "false"},
	{Name: "remote.log.delete.on.disable", Type: BoolSetting, Default: "false"},
	{Name: "remote.storage.enable", Type: BoolSetting, Default: "false"},
	{Name: ReplicationFactor, Type: Int32Setting, Default: "1", min: 1, max: math.MaxInt16},
	{Name: RetentionBytes, Type: Int64Setting, Default: "-1", min: math.MinInt64},
	{Name: RetentionMs, Type: Int64Setting, Default: "604800000", min: -1},
	{Name: SegmentBytes, Type: Int32Setting, Default: "1073741824", min: 14},
	{Name: "segment.index.bytes", Type: Int32Setting, Default: "10485760", min: 4},
	{Name: "segment.jitter.ms", Type: Int64Setting, Default: "0"},
	{Name: SegmentMs, Type: Int64Setting, Default: "604800000", min: 1},
	{Name: "unclean.leader.election.enable", Type: BoolSetting, Default: "false"},
}

func isThrottledReplica(item string) bool {
	partition, broker, ok := strings.Cut(item, ":")
	return item == "*" || (ok && strings.Trim(partition+broker, "0123456789") == "")
}

// topicSetting returns the definition of a setting, or nil.
func topicSetting(name string) *TopicSetting {
	i, ok := slices.BinarySearchFunc(TopicSettings, name, func(s TopicSetting, name string) int {
		return strings.Compare(s.Name, name)
	})
	if !ok {
		return nil
	}
	return &TopicSettings[i]
}

// canonical validates a value and returns it in the form in which it is reported.
func (s *TopicSetting) canonical(value string) (string, error) {
	if len(value) > maxSettingBytes {
		return "", Errorf(CodeInvalid, "setting", s.Name, "the value has %d bytes, the limit is %d", len(value), maxSettingBytes)
	}

	invalid := func(want string) (string, error) {
		return "", Errorf(CodeInvalid, "setting", s.Name, "invalid value %q: must be %s", value, want)
	}
	v := strings.TrimSpace(value)
	items := []string{v}
	switch s.Type {
	case BoolSetting:
		items[0] = strings.ToLower(v)
		if items[0] != "true" && items[0] != "false" {
			return invalid("true or false")
		}
	case Int32Setting, Int64Setting:
		limit := s.max
		if limit == 0 {
			limit = math.MaxInt64
			if s.Type == Int32Setting {
				limit = math.MaxInt32
			}
		}

		n, err := strconv.ParseInt(v, 10, 64)
		if err != nil || n < s.min || n > limit {
			return invalid(fmt.Sprintf("an integer from %d to %d", s.min, limit))
		}
		items[0] = strconv.FormatInt(n, 10)
	case FloatSetting:
		f, err := strconv.ParseFloat(v, 64)
		if err != nil || math.IsNaN(f) || f < 0 || f > 1 {
			return invalid("a number from 0 to 1")
		}
		items[0] = strconv.FormatFloat(math.Abs(f), 'f', -1, 64)
		if f == 0 || f == 1 {
			items[0] += ".0" // as Java prints a double
		}
	case ListSetting:
		items = splitList(v)
	}

	for _, item := range items {
		if s.choices != nil && !slices.Contains(s.choices, item) {
			return invalid("one of " + strings.Join(s.choices, ", "))
		}
		if s.valid != nil && !s.valid(item) {
			return invalid(s.want)
		}
	}
	return strings.Join(items, ","), nil
}

// splitList returns the distinct items of a list value, in order.
func splitList(value string) (items []string) {
	for item := range strings.SplitSeq(value, ",") {
		item = strings.TrimSpace(item)
		if item != "" && !slices.Contains(items, item) {
			items = append(items, item)
		}
	}
	return items
}

// ConfigOp is the operation of a ConfigChange.
type ConfigOp uint8

// The operations, numbered as in KIP-339.
const (
	ConfigSet      ConfigOp = iota
	ConfigDelete            // restore the default
	ConfigAppend            // add items to a list
	ConfigSubtract          // remove items from a list
)

// ConfigChange changes one setting.
type ConfigChange struct {
	Op          ConfigOp
	Name, Value string
}

// ConfigUpdate is a set of changes that is applied completely or not at all.
type ConfigUpdate struct {
	Changes []ConfigChange
	// Replace restores the defaults of all settings but Placement and ReplicationFactor before the changes are applied.
	// It also keeps a retention setting that is not in force.
	Replace bool
	// ValidateOnly checks the update without storing it.
	ValidateOnly bool
}

// With returns c with the changes applied. The error is CodeInvalid for an unknown
// setting or an invalid value.
func (c TopicConfig) With(changes []ConfigChange) (TopicConfig, error) {
	next := make(TopicConfig, len(c)+len(changes))
	maps.Copy(next, c)
	for _, change := range changes {
		if err := next.apply(change); err != nil {
			return nil, err
		}
	}

	if next.Int(MinCompactionLagMs) > next.Int(MaxCompactionLagMs) {
		return nil, Errorf(CodeInvalid, "setting", MinCompactionLagMs, "must not exceed %s", MaxCompactionLagMs)
	}
	if len(next) == 0 {
		return nil, nil
	}
	return next, nil
}

func (c TopicConfig) apply(change ConfigChange) error {
	s := topicSetting(change.Name)
	if s == nil {
		return Errorf(CodeInvalid, "setting", change.Name, "unknown topic setting")
	}
	if change.Op == ConfigDelete {
		delete(c, s.Name)
		return nil
	}
	if change.Op != ConfigSet && s.Type != ListSetting {
		return Errorf(CodeInvalid, "setting", s.Name, "cannot append to or subtract from a setting that is not a list")
	}

	value, err := s.canonical(change.Value)
	if err != nil {
		return err
	}

	switch change.Op {
	case ConfigAppend:
		if value, err = s.canonical(c.Get(s.Name) + "," + value); err != nil {
			return err
		}
	case ConfigSubtract:
		removed := splitList(value)
		rest := slices.DeleteFunc(splitList(c.Get(s.Name)), func(item string) bool { return slices.Contains(removed, item) })
		value = strings.Join(rest, ",")
	}
	c[s.Name] = strings.Clone(value) // it may alias a network buffer
	return nil
}

// Has reports whether a setting was set explicitly.
func (c TopicConfig) Has(name string) bool {
	_, ok := c[name]
	return ok
}

// Get returns the value or the default of a setting in TopicSettings.
func (c TopicConfig) Get(name string) string {
	if v, ok := c[name]; ok {
		return v
	}
	return topicSetting(name).Default
}

// Int is Get for an integer setting.
func (c TopicConfig) Int(name string) int64 {
	n, _ := strconv.ParseInt(c.Get(name), 10, 64) // the value was validated
	return n
}

// duration is Get for a setting in milliseconds. It saturates at the longest duration.
func (c TopicConfig) duration(name string) time.Duration {
	return time.Duration(min(c.Int(name), math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
}

// Compacts reports whether the cleanup policy includes compaction.
func (c TopicConfig) Compacts() bool { return strings.Contains(c[CleanupPolicy], "compact") }

// Spreads reports whether the partitions are distributed over the data groups.
func (c TopicConfig) Spreads() bool { return c[Placement] == PlacementSpread }

// Deletes reports whether the cleanup policy allows deleting the oldest records.
func (c TopicConfig) Deletes() bool { return strings.Contains(c.Get(CleanupPolicy), "delete") }

// Codec returns the codec that compression.type names, or Uncompressed if it names none.
func (c TopicConfig) Codec() Codec { return record.CodecByName(c[CompressionType]) }

// UsesLogAppendTime reports whether the broker sets the timestamps of the records.
func (c TopicConfig) UsesLogAppendTime() bool { return c[TimestampType] == "LogAppendTime" }

// Cleanup returns r as modified by the cleanup policy.
func (c TopicConfig) Cleanup(r Retention) Retention {
	if !c.Deletes() {
		r = Retention{Dedup: r.Dedup}
	}
	if c.Compacts() {
		ratio, _ := strconv.ParseFloat(c.Get(MinDirtyRatio), 64) // the value was validated
		r.Compaction = Compaction{
			Enabled:      true,
			DirtyRatio:   ratio,
			TombstoneAge: c.duration(DeleteRetentionMs),
			MinLag:       c.duration(MinCompactionLagMs),
			MaxLag:       c.duration(MaxCompactionLagMs),
			FlushAge:     c.duration(SegmentMs),
			FlushBytes:   c.Int(SegmentBytes),
		}
	}
	return r
}

// Override returns r with the limits that c sets explicitly.
func (c TopicConfig) Override(r Retention) Retention {
	if r.Evictable && (c.Has(RetentionMs) || c.Has(RetentionBytes)) {
		r.Evictable, r.Bytes = false, 0 // a queue's default size limit must not shorten the requested age
	}
	if c.Has(RetentionMs) {
		age := RetainMillis(c.Int(RetentionMs))
		r.Age, r.Delete = age.Age, age.Delete
	}
	if c.Has(RetentionBytes) {
		r.Bytes = max(cmp.Or(c.Int(RetentionBytes), RetainNoBytes), 0)
	}
	return r
}
