// Package session encodes MQTT sessions, subscriptions and wills as KV records; see
// docs/formats/session.md. It does no I/O.
package session

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/codec"
)

// Version is the first byte of every stored value.
const Version = 2

// ErrVersion matches the error of a record of a version not known here.
var ErrVersion = errors.New("session: unknown version")

// The keys are prefix, tenant, NUL, client id, and for subscriptions NUL and
// the filter. None of these contains a NUL.
const (
	sessionPrefix      = "s/"
	subscriptionPrefix = "u/"
)

// SessionPrefix and SubscriptionPrefix begin the keys of all records of their
// kind.
func SessionPrefix() []byte { return []byte(sessionPrefix) }

// SubscriptionPrefix begins the keys of all subscriptions.
func SubscriptionPrefix() []byte { return []byte(subscriptionPrefix) }

// SessionKey is the key of a session's record.
func SessionKey(tenant, client string) []byte {
	return []byte(sessionPrefix + tenant + "\x00" + client)
}

// maxKeyFilter is the longest filter in bytes that is stored in its key. The key of a
// longer one has a NUL and the filter's SHA-256 instead, and the filter ends the value.
const maxKeyFilter = 255

// SubscriptionKey is the key of a subscription's record.
func SubscriptionKey(tenant, client, filter string) []byte {
	if len(filter) > maxKeyFilter {
		sum := sha256.Sum256([]byte(filter))
		filter = "\x00" + string(sum[:])
	}
	return []byte(subscriptionPrefix + tenant + "\x00" + client + "\x00" + filter)
}

// ParseSessionKey is the inverse of SessionKey.
func ParseSessionKey(key []byte) (tenant, client string, err error) {
	rest, ok := strings.CutPrefix(string(key), sessionPrefix)
	tenant, client, cut := strings.Cut(rest, "\x00")
	if !ok || !cut {
		return "", "", fmt.Errorf("session key %q: %w", key, codec.ErrCorrupt)
	}
	return tenant, client, nil
}

// ParseSubscriptionKey is the inverse of SubscriptionKey. filter may be a hash, which
// ReadSubscription resolves.
func ParseSubscriptionKey(key []byte) (tenant, client, filter string, err error) {
	rest, ok := strings.CutPrefix(string(key), subscriptionPrefix)
	parts := strings.SplitN(rest, "\x00", 3)
	if !ok || len(parts) != 3 {
		return "", "", "", fmt.Errorf("subscription key %q: %w", key, codec.ErrCorrupt)
	}
	return parts[0], parts[1], parts[2], nil
}

// Record is a stored session, without its subscriptions.
type Record struct {
	Expiry    time.Duration // after its connection has ended; kernel.SessionForever = never
	ExpiresAt time.Time     // set once it has been away for a while, else zero
	Owner     string        // the user it belongs to
}

// Append appends the encoding of r.
func (r Record) Append(b []byte) []byte {
	b = codec.AppendInt(append(b, Version), int64(r.Expiry))
	var at int64
	if !r.ExpiresAt.IsZero() {
		at = r.ExpiresAt.UnixMilli()
	}
	return codec.AppendString(codec.AppendInt(b, at), r.Owner)
}

// ReadRecord decodes the output of Append.
func ReadRecord(b []byte) (Record, error) {
	rd, err := reader(b)
	if err != nil {
		return Record{}, err
	}
	r := Record{Expiry: time.Duration(rd.Int())}
	if at := rd.Int(); at != 0 {
		r.ExpiresAt = time.UnixMilli(at)
	}
	r.Owner = rd.String()
	if err := rd.Done(); err != nil {
		return Record{}, fmt.Errorf("session record: %w", err)
	}
	return r, nil
}

// Subscription is a stored subscription.
type Subscription struct {
	kernel.Subscription
	// Grouped says that it reads through a share group, not from memory.
	Grouped bool
	// Kind is the kind of topic that it reads.
	Kind kernel.TopicKind
}

// Append appends the encoding of s.
func (s Subscription) Append(b []byte) []byte {
	b = append(b, Version, s.QoS, s.Options)
	b = codec.AppendFlags(b, s.Grouped, s.Kind == kernel.Filter, s.Kind == kernel.Linked)
	b = codec.AppendUint(b, uint64(s.Identifier))
	if len(s.Filter) > maxKeyFilter {
		b = codec.AppendString(b, s.Filter)
	}
	return b
}

// ReadSubscription decodes the output of Append.
func ReadSubscription(filter string, b []byte) (Subscription, error) {
	rd, err := reader(b)
	if err != nil {
		return Subscription{}, err
	}
	s := Subscription{Subscription: kernel.Subscription{Filter: filter, QoS: rd.Byte(), Options: rd.Byte()}}
	var isFilter, isLinked bool
	rd.Flags(&s.Grouped, &isFilter, &isLinked)
	switch {
	case isFilter:
		s.Kind = kernel.Filter
	case isLinked:
		s.Kind = kernel.Linked
	}
	s.Identifier = uint32(rd.Uint())
	if strings.HasPrefix(filter, "\x00") {
		s.Filter = rd.String()
	}
	if err := rd.Done(); err != nil {
		return Subscription{}, fmt.Errorf("subscription record: %w", err)
	}
	return s, nil
}

// reader checks the version byte and returns a reader for the rest of b.
func reader(b []byte) (*codec.Reader, error) {
	r := &codec.Reader{B: b}
	if v := r.Byte(); r.Err() == nil && v != Version {
		return nil, fmt.Errorf("%w %d", ErrVersion, v)
	}
	return r, nil
}
