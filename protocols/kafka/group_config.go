package kafka

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// Group configs (resource type GROUP; KIP-848, KIP-932, KIP-1222, KIP-1240).
const (
	configConsumerHeartbeat = "consumer.heartbeat.interval.ms"
	configConsumerSession   = "consumer.session.timeout.ms"

	configOffsetReset    = "share.auto.offset.reset"
	configLockDuration   = "share.record.lock.duration.ms"
	configDeliveryLimit  = "share.delivery.count.limit"
	configMaxLocks       = "share.partition.max.record.locks"
	configRenew          = "share.renew.acknowledge.enable"
	configSessionTimeout = "share.session.timeout.ms"
	configHeartbeat      = "share.heartbeat.interval.ms"
)

// groupConfigDef defines one group config.
type groupConfigDef struct {
	name, fallback string
	kind           kmsg.ConfigType
	// check returns "" for a valid value, and otherwise a description of the valid values.
	check func(value string) string
}

// groupConfigDefs has Kafka's defaults. The ranges are wider than those of a default
// Kafka broker, where they are configurable.
var groupConfigDefs = slices.Concat([]groupConfigDef{
	intConfig(configConsumerHeartbeat, 5000, 100, 60000),
	intConfig(configConsumerSession, 45000, 1000, 1800000),

	{"errors.deadletterqueue.topic.name", "", kmsg.ConfigTypeString, func(value string) string {
		if value == "" {
			return ""
		}
		return "empty; set a policy with dead-letter-exchange on the group's queue name instead"
	}},
	{configOffsetReset, "latest", kmsg.ConfigTypeString, func(value string) string {
		if _, ok := parseOffsetReset(value, 0); !ok {
			return "earliest, latest or by_duration:PnDTnHnMn.nS"
		}
		return ""
	}},
}, queueConfigDefs(), []groupConfigDef{
	intConfig(configDeliveryLimit, 5, 1, 10000),
	intConfig(configHeartbeat, 5000, 500, 60000),
	// The isolation level has no effect: share consumers get only committed records.
	choiceConfig("share.isolation.level", kmsg.ConfigTypeString, "read_uncommitted", "read_committed"),
	intConfig(configMaxLocks, 2000, 1, 100000),
	intConfig(configLockDuration, 30000, 1000, 3600000),
	choiceConfig(configRenew, kmsg.ConfigTypeBoolean, "true", "false"),
	intConfig(configSessionTimeout, 45000, 1000, 1800000),

	// These have no effect, because there are no streams groups (KIP-1071).
	intConfig("streams.heartbeat.interval.ms", 5000, 1, math.MaxInt32),
	intConfig("streams.initial.rebalance.delay.ms", 3000, 0, math.MaxInt32),
	intConfig("streams.num.standby.replicas", 0, 0, math.MaxInt32),
	intConfig("streams.session.timeout.ms", 45000, 1, math.MaxInt32),
})

// queueConfigDefs returns the group configs that stand for queue settings.
func queueConfigDefs() (defs []groupConfigDef) {
	for _, s := range queuesettings.All() {
		if s.Kafka == nil {
			continue
		}

		def := groupConfigDef{s.Kafka.Name, s.Kafka.Default, kmsg.ConfigTypeString, func(value string) string {
			return strings.TrimPrefix(s.Type.CheckPolicy(value), "must be ")
		}}
		switch {
		case s.Type.Number:
			def.kind = kmsg.ConfigTypeInt
			def.check = intConfig(def.name, 0, s.Kafka.Min, math.MaxInt32).check
		case s.Type.Choices != nil:
			def.check = choiceConfig(def.name, def.kind, s.Type.Choices...).check
		}
		defs = append(defs, def)
	}
	return defs
}

func intConfig(name string, fallback, low, high int) groupConfigDef {
	return groupConfigDef{name, strconv.Itoa(fallback), kmsg.ConfigTypeInt, func(value string) string {
		if n, err := strconv.Atoi(value); err != nil || n < low || n > high {
			return fmt.Sprintf("an integer from %d to %d", low, high)
		}
		return ""
	}}
}

// choiceConfig defines a config whose default is the first of its values.
func choiceConfig(name string, kind kmsg.ConfigType, values ...string) groupConfigDef {
	return groupConfigDef{name, values[0], kind, func(value string) string {
		if !slices.Contains(values, strings.ToLower(value)) {
			return strings.Join(values, " or ")
		}
		return ""
	}}
}

func findGroupConfigDef(name string) *groupConfigDef {
	for i := range groupConfigDefs {
		if groupConfigDefs[i].name == name {
			return &groupConfigDefs[i]
		}
	}
	return nil
}

// isoDuration matches the non-negative durations of java.time.Duration.parse.
var isoDuration = regexp.MustCompile(`^p(?:(\d+)d)?(?:t(?:(\d+)h)?(?:(\d+)m)?(?:(\d+(?:\.\d{1,9})?)s)?)?$`)

// parseOffsetReset converts share.auto.offset.reset to a position. now is in Unix
// milliseconds.
func parseOffsetReset(value string, now int64) (kernel.Position, bool) {
	value = strings.ToLower(value)
	switch value {
	case "earliest":
		return kernel.Position{Kind: kernel.AtStart}, true
	case "latest":
		return kernel.Position{Kind: kernel.AtEnd}, true
	}

	duration, ok := strings.CutPrefix(value, "by_duration:")
	fields := isoDuration.FindStringSubmatch(duration)
	if !ok || fields == nil || duration == "p" || strings.HasSuffix(duration, "t") {
		return kernel.Position{}, false
	}

	ago := 0.0
	for i, seconds := range []float64{86400, 3600, 60, 1} {
		n, _ := strconv.ParseFloat(fields[i+1], 64) // an absent field is 0
		ago += n * seconds * 1000
	}
	return kernel.Position{Kind: kernel.AtTime, Value: int64(max(0, float64(now)-ago))}, true
}

// groupConfig holds the validated configs that are set for a group.
type groupConfig map[string]string

func (g groupConfig) value(name string) string {
	if value, ok := g[name]; ok {
		return value
	}
	return findGroupConfigDef(name).fallback
}

func (g groupConfig) number(name string) int {
	n, _ := strconv.Atoi(g.value(name))
	return n
}

func (g groupConfig) duration(name string) time.Duration {
	return time.Duration(g.number(name)) * time.Millisecond
}

// spec returns the settings for opening the group on a topic.
func (g groupConfig) spec(group string, topic kernel.TopicID) topology.ShareGroupSpec {
	start, _ := parseOffsetReset(g.value(configOffsetReset), kernel.Millis())
	return topology.ShareGroupSpec{
		Group:         group,
		Topic:         topic,
		Start:         start,
		MaxDeliveries: g.number(configDeliveryLimit),
		Arguments:     g.arguments(),
	}
}

// arguments returns the queue arguments for the configs that are set, sorted by name.
func (g groupConfig) arguments() (list []kernel.Argument) {
	for _, s := range queuesettings.All() {
		if s.Kafka == nil {
			continue
		}

		text, ok := g[s.Kafka.Name]
		switch {
		case !ok:
		case s.Type.Number:
			list = append(list, kernel.Argument{Name: s.Argument(), Value: int64(g.number(s.Kafka.Name))})
		case s.Type.Choices != nil:
			list = append(list, kernel.Argument{Name: s.Argument(), Value: strings.ToLower(text)})
		default:
			list = append(list, kernel.Argument{Name: s.Argument(), Value: text})
		}
	}
	slices.SortFunc(list, func(a, b kernel.Argument) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// groupSettings returns all configs of a group for DescribeConfigs.
func (c *conn) groupSettings(group string) (settings []setting, code int16, text string) {
	if err := c.client.access.AllowOperation(kernel.OpDescribeConfigs, topology.KindGroup, group); err != nil {
		return nil, groupCode(err), err.Error()
	}
	config, err := c.client.configs.GroupConfig(group)
	if err != nil {
		return nil, groupCode(err), err.Error()
	}

	for _, def := range groupConfigDefs {
		s := setting{name: def.name, value: def.fallback, kind: def.kind, source: kmsg.ConfigSourceDefaultConfig}
		if value, ok := config[def.name]; ok {
			fallback := s
			s.value = value
			s.source = kmsg.ConfigSourceGroupConfig
			s.inherited = &fallback
		}
		settings = append(settings, s)
	}
	return settings, 0, ""
}

// CheckGroupConfig returns an error if a change names an unknown group config, or sets an invalid value.
func CheckGroupConfig(change kernel.ConfigChange) error {
	def := findGroupConfigDef(change.Name)
	if def == nil {
		return fmt.Errorf("unknown group config %.100q", change.Name)
	}
	if want := def.check(change.Value); want != "" && change.Op == kernel.ConfigSet {
		return fmt.Errorf("%s must be %s", def.name, want)
	}
	return nil
}

// alterGroup validates and stores changes to the configs of a group.
func (c *conn) alterGroup(group string, update kernel.ConfigUpdate) (code int16, text string) {
	if code := c.authorize(kernel.OpAlterConfigs, topology.KindGroup, group); code != 0 {
		return code, ""
	}

	for _, change := range update.Changes {
		if err := CheckGroupConfig(change); err != nil {
			return kerr.InvalidConfig.Code, err.Error()
		}
	}

	err := c.client.configs.AlterConfig(c.ctx, topology.KindGroup, group, update)
	switch {
	case err == nil:
		return 0, ""
	case kernel.CodeOf(err) == kernel.CodeInvalid, kernel.CodeOf(err) == kernel.CodePrecondition:
		return kerr.InvalidConfig.Code, err.Error()
	case kernel.UnavailableOrUnknown(err):
		return controllerCode(err), err.Error()
	}
	return groupCode(err), err.Error()
}
