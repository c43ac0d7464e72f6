package kernel

import (
	"crypto/rand"
	"strconv"
	"strings"
	"unicode/utf8"
)

// MaxName is the longest name of an exchange, queue or topic in bytes.
const MaxName = 255

// MaxMQTTName is the longest MQTT topic name or filter in bytes (MQTT 5.0, 4.7.3).
const MaxMQTTName = 65535

// reservedPrefix begins the names that only the broker makes.
const reservedPrefix = "amq."

// CheckName returns CodeInvalidName unless name may name an object: at most
// MaxName bytes of UTF-8 without NUL.
func CheckName(object, name string) error { return checkText(object, name, MaxName) }

// CheckClientID is CheckName for an MQTT client ID of at most MaxClientID bytes.
func CheckClientID(id string) error { return checkText("session", id, MaxClientID) }

// MaxClientID is the longest MQTT client ID in bytes that fits in the keys of a session.
const MaxClientID = 15000

// MaxGroupID is the longest ID of a Kafka consumer group in bytes. It fits in the keys of the group's offsets.
const MaxGroupID = 15000

// CheckGroupID is CheckName for the ID of a Kafka consumer group, of at most MaxGroupID bytes.
func CheckGroupID(id string) error { return checkText("group", id, MaxGroupID) }

func checkText(object, name string, limit int) error {
	switch {
	case name == "":
		return Errorf(CodeInvalidName, object, name, "%s name is empty", object)
	case len(name) > limit:
		return Errorf(CodeInvalidName, object, name[:32]+"...", "%s name is longer than %d bytes", object, limit)
	case !utf8.ValidString(name):
		return Errorf(CodeInvalidName, object, name, "%s name is not UTF-8 text", object)
	case strings.IndexByte(name, 0) >= 0:
		return Errorf(CodeInvalidName, object, name, "%s name holds a NUL character", object)
	}
	return nil
}

// CheckNewName is CheckName for an object about to be made: reserved names are
// CodeAccessRefused.
func CheckNewName(object, name string) error {
	if err := CheckName(object, name); err != nil {
		return err
	}
	if Reserved(name) {
		return Errorf(CodeAccessRefused, object, name, "%s name '%s' contains reserved prefix '%s*'",
			object, name, reservedPrefix)
	}
	if IsShare(name) || isPrivateGroup(name) {
		return Errorf(CodeInvalidName, object, name, "%s name '%s' is a share address", object, name)
	}
	return nil
}

// CheckNewTopicName is CheckNewName for a topic that is not a queue. Kafka reserves
// no prefix, so only the names that the broker generates for queues are refused.
func CheckNewTopicName(name string) error {
	if Reserved(name) && !IsReply(name) && !strings.HasPrefix(name, GeneratedPrefix) {
		return CheckName("topic", name)
	}
	return CheckNewName("topic", name)
}

// GeneratedPrefix begins the names of server-named queues.
const GeneratedPrefix = reservedPrefix + "gen-"

// SubscriptionPrefix begins the names that the broker generates for the queues of STOMP subscriptions.
const SubscriptionPrefix = "stomp-subscription-"

// IsGenerated reports whether a name has the form of a generated queue name. Permissions cannot tell such queues apart, so
// applications treat their names as secrets, as on RabbitMQ. Only the management API may list them.
func IsGenerated(name string) bool {
	return strings.HasPrefix(name, GeneratedPrefix) || strings.HasPrefix(name, SubscriptionPrefix)
}

// Reserved reports whether a name begins with the prefix that only the broker
// uses.
func Reserved(name string) bool { return strings.HasPrefix(name, reservedPrefix) }

// replyPrefix begins the names of direct reply-to addresses.
const replyPrefix = reservedPrefix + "rabbitmq.reply-to."

// ReplyName generates the unguessable name of a direct reply-to address of a process.
func ReplyName(id ProcessID) string {
	return replyPrefix + strconv.FormatUint(uint64(id), 10) + "-" + rand.Text()
}

// IsReply reports whether name is in the namespace of direct reply-to addresses.
func IsReply(name string) bool { return strings.HasPrefix(name, replyPrefix) }

// ProcessOfReply returns the process that was passed to ReplyName, or 0 for any other name.
func ProcessOfReply(name string) ProcessID {
	rest, isReply := strings.CutPrefix(name, replyPrefix)
	number, _, _ := strings.Cut(rest, "-")
	id, err := strconv.ParseUint(number, 10, 32)
	if !isReply || err != nil {
		return 0
	}
	return ProcessID(id)
}

// CheckFilter returns CodeInvalidName unless filter is a topic filter: "+" is a
// whole level, "#" a whole and the last one.
func CheckFilter(filter string) error {
	if err := checkText("filter", filter, MaxMQTTName); err != nil {
		return err
	}

	rest, last := filter, false
	for !last {
		var level string
		var more bool
		level, rest, more = strings.Cut(rest, "/")
		last = !more
		if level == "+" || (level == "#" && last) {
			continue
		}
		if HasWildcard(level) {
			return Errorf(CodeInvalidName, "filter", filter, "a wildcard must fill a whole level, and # must be last")
		}
	}
	return nil
}

// KeyOfName converts an MQTT topic name to its amq.topic routing key.
func KeyOfName(name string) string { return strings.ReplaceAll(name, "/", ".") }

// KeyIsName reports whether a routing key contains a slash. Such a key is taken as an MQTT topic name, in which dots do
// not separate levels.
func KeyIsName(key string) bool { return strings.IndexByte(key, '/') >= 0 }

// HeaderStatedTopic is the AMQP header with the topic of an MQTT publish whose routing key may not show it.
const HeaderStatedTopic = "x-mqtt-topic"

// IsForwardedPublish reports whether an AMQP publish is the form in which a shovel forwards an MQTT publish to a Trivium:
// both its routing key and stated, its HeaderStatedTopic, are the topic. It is routed and delivered like the original.
func IsForwardedPublish(exchange, key string, stated []byte) bool {
	return len(stated) > 0 && string(stated) == key && exchange == ExchangeTopic && KeyIsName(key)
}

// NameOfKey returns the MQTT topic name of a key published to ExchangeTopic.
func NameOfKey(key string) string {
	if strings.ContainsAny(key, ".*") && !KeyIsName(key) {
		return keyToName.Replace(key)
	}
	return key
}

var keyToName = strings.NewReplacer(".", "/", "*", "+")

// CompareTopics orders MQTT topic names by level: / sorts first, so children directly follow their
// parent.
func CompareTopics(a, b string) int {
	n := min(len(a), len(b))
	for i := range n {
		if x, y := a[i], b[i]; x != y {
			return topicRank(x) - topicRank(y)
		}
	}
	return len(a) - len(b)
}

func topicRank(c byte) int {
	if c == '/' {
		return -1
	}
	return int(c)
}

// SystemRoot is the first level of the topics that only the broker publishes to.
const SystemRoot = "$SYS"

// IsSystem reports whether an MQTT topic name or a routing key is reserved for the broker.
// The state topics of Mosquitto bridges, $SYS/broker/connection/ID/state, are not.
func IsSystem(name string) bool {
	if !strings.HasPrefix(name, SystemRoot) {
		return false
	}
	key := KeyOfName(name)
	id, bridge := strings.CutPrefix(key, SystemRoot+".broker.connection.")
	return strings.HasPrefix(key, SystemRoot+".") && !(bridge && strings.HasSuffix(id, ".state"))
}
