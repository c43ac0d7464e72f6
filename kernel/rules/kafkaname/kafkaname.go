// Package kafkaname maps the names of queues and topics to those that Kafka allows, and back.
package kafkaname

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// MaxLength is Kafka's limit on a topic name in bytes; longer ones are hidden.
const MaxLength = 249

const hexDigits = "0123456789ABCDEF"

// FromTopic returns the name under which Kafka clients see a topic. A name that
// Kafka allows is unchanged, unless it is the escaped form of another name. ok is
// false if the topic has no Kafka name, usually because the result is too long.
//
// FromTopic and ToTopic are inverses: every legal Kafka name stands for exactly
// one topic, which is listed under that name.
func FromTopic(name string) (k string, ok bool) {
	if !needsEscape(name) {
		return name, true
	}
	k = escape(name)
	back, ok := ToTopic(k)
	return k, ok && back == name
}

// ToTopic returns the topic that a Kafka name stands for. The name is unescaped
// only if it is exactly the escaped form of a valid name that needs escaping, so
// "plant_x2F1" is "plant/1" but "builds_x86_64" and "a_x64" are themselves. ok is
// false if Kafka does not allow the name.
func ToTopic(k string) (name string, ok bool) {
	if !Legal(k) {
		return "", false
	}
	// The recursion through needsEscape ends because name is shorter than k.
	name = unescape(k)
	if name != k && escape(name) == k && kernel.CheckNewTopicName(name) == nil && needsEscape(name) {
		return name, true
	}
	return k, true
}

// needsEscape reports whether name is illegal in Kafka or stands for another topic.
func needsEscape(name string) bool {
	meant, ok := ToTopic(name)
	return !ok || meant != name
}

// escape writes as _xHH each byte outside Kafka's alphabet, the underscore of a
// literal _xHH, and the first byte of "." and "..".
func escape(name string) string {
	b := make([]byte, 0, len(name)+16)
	for i := 0; i < len(name); i++ {
		ch := name[i]
		if legal(ch) && !isEscape(name[i:]) && (i > 0 || !dots(name)) {
			b = append(b, ch)
			continue
		}
		b = append(b, '_', 'x', hexDigits[ch>>4], hexDigits[ch&15])
	}
	return string(b)
}

// unescape replaces each _xHH with its byte.
func unescape(k string) string {
	if !strings.Contains(k, "_x") {
		return k
	}
	b := make([]byte, 0, len(k))
	for i := 0; i < len(k); i++ {
		if isEscape(k[i:]) {
			b = append(b, unhex(k[i+2])<<4|unhex(k[i+3]))
			i += 3
			continue
		}
		b = append(b, k[i])
	}
	return string(b)
}

// Legal reports whether Kafka allows name as a topic name.
func Legal(name string) bool {
	for i := 0; i < len(name); i++ {
		if !legal(name[i]) {
			return false
		}
	}
	return name != "" && len(name) <= MaxLength && !dots(name)
}

func dots(name string) bool { return name == "." || name == ".." }

func legal(c byte) bool {
	return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '.' || c == '_' || c == '-'
}

// isEscape reports whether s starts with _xHH in upper-case hex.
func isEscape(s string) bool {
	return len(s) >= 4 && s[0] == '_' && s[1] == 'x' && upperHex(s[2]) && upperHex(s[3])
}

func upperHex(c byte) bool { return (c >= '0' && c <= '9') || (c >= 'A' && c <= 'F') }

func unhex(c byte) byte {
	if c <= '9' {
		return c - '0'
	}
	return c - 'A' + 10
}
