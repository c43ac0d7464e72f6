package session

import (
	"crypto/sha256"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/inbox"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

// Key prefixes. Tenants, client IDs and filters contain no NUL.
const (
	sessionPrefix      = "s/"  // tenant, NUL, client ID
	subscriptionPrefix = "u/"  // tenant, NUL, client ID, NUL, filter
	expiryPrefix       = "se/" // time, tenant, NUL, client ID
	willPrefix         = "sw/" // the same
)

// maxKeyFilter is the longest filter in bytes that is stored in its key. The key of a longer
// one has a NUL and the filter's SHA-256 instead.
const maxKeyFilter = 255

// name identifies a session.
type name struct{ tenant, clientID string }

func nameOf(h *sessionpb.Holder) name { return name{string(h.GetTenant()), string(h.GetClientId())} }

// parseKey is the inverse of name.key.
func parseKey(key []byte) name { return parseName(key[len(sessionPrefix):]) }

// parseName is the inverse of name.append.
func parseName(b []byte) name {
	tenant, client, _ := strings.Cut(string(b), "\x00")
	return name{tenant, client}
}

func (n name) append(b []byte) []byte {
	return append(append(append(b, n.tenant...), 0), n.clientID...)
}

func (n name) inbox() inbox.Name { return inbox.Name{Tenant: n.tenant, ClientID: n.clientID} }

func (n name) String() string { return kernel.SessionName(n.tenant, n.clientID) }

func (n name) key() []byte {
	return n.append(append(make([]byte, 0, len(sessionPrefix)+len(n.tenant)+1+len(n.clientID)), sessionPrefix...))
}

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
	addr, _, _ := kernel.ParseShare(n.tenant, string(sub.Filter)) // checked by Session.Subscribe
	addr.Kind = kernel.TopicKind(sub.Kind)
	return addr
}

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
