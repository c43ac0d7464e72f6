package session

import (
	"crypto/sha256"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/session/sessionpb"
)

// Key prefixes in the home group. Tenants, client IDs and filters contain no NUL.
const (
	sessionPrefix      = "s/" // tenant, NUL, client ID
	subscriptionPrefix = "u/" // tenant, NUL, client ID, NUL, filter
	marksPrefix        = "a/" // topic ID
)

// maxKeyFilter is the longest filter in bytes that is stored in its key. The key of a longer
// one has a NUL and the filter's SHA-256 instead.
const maxKeyFilter = 255

// name identifies a session.
type name struct{ tenant, clientID string }

func nameOf(h *sessionpb.Holder) name { return name{string(h.GetTenant()), string(h.GetClientId())} }

// parseKey is the inverse of name.key.
func parseKey(key []byte) name {
	tenant, client, _ := strings.Cut(string(key[len(sessionPrefix):]), "\x00")
	return name{tenant, client}
}

func (n name) String() string { return kernel.SessionName(n.tenant, n.clientID) }

func (n name) key() []byte { return []byte(sessionPrefix + n.String()) }

// subscriptionKey returns the key of a subscription. For an empty filter it is the prefix of all
// the session's subscriptions.
func (n name) subscriptionKey(filter []byte) []byte {
	key := []byte(subscriptionPrefix + n.String() + "\x00")
	if len(filter) > maxKeyFilter {
		sum := sha256.Sum256(filter)
		return append(append(key, 0), sum[:]...)
	}
	return append(key, filter...)
}

// address returns the share group that a grouped subscription reads.
func (n name) address(sub *sessionpb.Subscription) kernel.ShareGroupAddress {
	filter := string(sub.Filter)
	addr := kernel.SessionAddress(n.tenant, n.clientID, 0, filter)
	if kernel.IsShare(filter) {
		addr, _, _ = kernel.ParseShare(n.tenant, filter) // checked by Session.Subscribe
	}
	addr.Kind = kernel.TopicKind(sub.Kind)
	return addr
}

func marksKey(topic kernel.TopicID) []byte { return append([]byte(marksPrefix), topic[:]...) }

// encode returns the write that stores m under key.
func encode(key []byte, m proto.Message) kernel.KV {
	// A nil value would delete the key. Only a string with invalid UTF-8 can fail, and the
	// string fields hold constants.
	value, _ := proto.MarshalOptions{}.MarshalAppend([]byte{}, m)
	return kernel.KV{Key: key, Value: value}
}

func decode(key, value []byte, m proto.Message) error {
	if err := proto.Unmarshal(value, m); err != nil {
		return kernel.Errorf(kernel.CodeCorrupt, "key", strconv.Quote(string(key)), "failed to decode session state: %v", err)
	}
	return nil
}
