package retained

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/codec"
)

// FormatVersion is the first byte of every value.
const FormatVersion = 1

// ErrVersion matches the error of a value of a version not known here.
var ErrVersion = errors.New("retained: unknown version")

// maxKeyTopic is the length in bytes of the longest topic name that is stored in its key. For a longer name, the key
// has a NUL and the name's SHA-256 instead, and the name itself precedes the message in the value.
const maxKeyTopic = 8 << 10

// IsHashed reports whether the key of a topic has a hash in place of the name.
func IsHashed(topic string) bool { return len(topic) > maxKeyTopic }

// Value returns the KV value that retains r on a topic.
func Value(topic string, r *kernel.Record) (b []byte) {
	if IsHashed(topic) {
		b = codec.AppendString(b, topic)
	}
	return AppendMessage(b, r)
}

// ParseEntry is the inverse of Key and Value. message is in the format of AppendMessage and aliases value. For a
// deletion, which has a nil value, topic is empty if the key is hashed.
func ParseEntry(key, value []byte) (tenant, topic string, message []byte, err error) {
	rest, ok := strings.CutPrefix(string(key), prefix)
	tenant, topic, cut := strings.Cut(rest, "\x00")
	switch {
	case !ok || !cut || topic == "":
		return "", "", nil, fmt.Errorf("key of a retained message %q: %w", key, codec.ErrCorrupt)
	case topic[0] != 0:
		return tenant, topic, value, nil
	case value == nil:
		return tenant, "", nil, nil
	}

	rd := &codec.Reader{B: value}
	topic = rd.String()
	if rd.Err() != nil {
		return "", "", nil, fmt.Errorf("topic of the retained message %q: %w", key, rd.Err())
	}
	return tenant, topic, rd.B, nil
}

// The key is prefix, tenant, NUL and the topic's name. No tenant contains a NUL.
const prefix = "r/"

// Prefix returns the key prefix of all retained messages.
func Prefix() []byte { return []byte(prefix) }

// TenantPrefix returns the key prefix of a tenant's retained messages.
func TenantPrefix(tenant string) []byte { return []byte(prefix + tenant + "\x00") }

// Key returns the key of a topic's retained message.
func Key(tenant, topic string) []byte {
	if IsHashed(topic) {
		sum := sha256.Sum256([]byte(topic))
		topic = "\x00" + string(sum[:])
	}
	b := make([]byte, 0, len(prefix)+len(tenant)+1+len(topic))
	b = append(append(b, prefix...), tenant...)
	return append(append(b, 0), topic...)
}

// IsKey reports whether key belongs to a retained message.
func IsKey(key []byte) bool { return len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix }

// CheckTopic returns CodeInvalidName if the name has wildcards or is too long to retain.
func CheckTopic(name string) error {
	switch {
	case name == "":
		return kernel.Errorf(kernel.CodeInvalidName, "topic", name, "a message without a topic name cannot be retained")
	case len(name) > kernel.MaxMQTTName:
		return kernel.Errorf(kernel.CodeInvalidName, "topic", name[:32]+"...",
			"a name of more than %d bytes cannot have a retained message", kernel.MaxMQTTName)
	case strings.ContainsAny(name, "+#\x00"):
		return kernel.Errorf(kernel.CodeInvalidName, "topic", name, "a name with + or # or NUL cannot have a retained message")
	}
	return nil
}

// ExpiresAt returns a record's expiry in Unix milliseconds, or 0 if it has none.
func ExpiresAt(r *kernel.Record) int64 {
	for i := range r.Headers {
		if h := &r.Headers[i]; h.Key == kernel.HeaderExpiresAt {
			if ms, err := strconv.ParseInt(string(h.Value), 10, 64); err == nil && ms > 0 {
				return ms
			}
		}
	}
	return 0
}

// AppendMessage appends the encoding of a message.
func AppendMessage(dst []byte, r *kernel.Record) []byte {
	dst = codec.AppendInt(append(dst, FormatVersion), ExpiresAt(r))
	dst = codec.AppendInt(dst, r.Timestamp)
	dst = appendBytes(appendBytes(dst, r.Key), r.Value)
	dst = codec.AppendUint(dst, uint64(len(r.Headers)))
	for i := range r.Headers {
		dst = codec.AppendString(dst, r.Headers[i].Key)
		dst = appendBytes(dst, r.Headers[i].Value)
	}
	return dst
}

// appendBytes writes 0 for nil, else one more than the length and the bytes.
func appendBytes(dst, v []byte) []byte {
	if v == nil {
		return codec.AppendUint(dst, 0)
	}
	return append(codec.AppendUint(dst, uint64(len(v))+1), v...)
}

// ReadMessage decodes the output of AppendMessage. The slices of the record alias b.
func ReadMessage(b []byte) (r kernel.Record, err error) {
	rd := &codec.Reader{B: b}
	if v := rd.Byte(); rd.Err() == nil && v != FormatVersion {
		return r, fmt.Errorf("%w %d", ErrVersion, v)
	}

	rd.Int() // the expiry is among the headers, too
	r.Timestamp = rd.Int()
	r.Key, r.Value = readBytes(rd), readBytes(rd)
	n := rd.Count()
	r.Headers = make([]kernel.Header, 0, min(n, 64))
	for ; n > 0 && rd.Err() == nil; n-- {
		r.Headers = append(r.Headers, kernel.Header{Key: rd.String(), Value: readBytes(rd)})
	}

	if err := rd.Done(); err != nil {
		return kernel.Record{}, fmt.Errorf("retained message: %w", err)
	}
	return r, nil
}

func readBytes(rd *codec.Reader) []byte {
	n := rd.Uint()
	if n == 0 {
		return nil
	}
	return rd.Bytes(int(min(n-1, math.MaxInt32)))
}

// expiry reads the expiry of an encoded message.
func expiry(b []byte) int64 {
	rd := &codec.Reader{B: b}
	if rd.Byte() != FormatVersion {
		return 0
	}
	return rd.Int()
}
