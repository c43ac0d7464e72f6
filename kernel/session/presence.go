package session

import (
	"fmt"
	"strings"

	"github.com/trivium-mq/trivium/metasvc/codec"
)

// The key of a presence record is prefix, tenant, NUL, client ID. The record exists from a
// client's connected event until its disconnected event.
const presencePrefix = "p/"

// PresencePrefix begins the keys of all presence records.
func PresencePrefix() []byte { return []byte(presencePrefix) }

// PresenceKey is the key of a client's presence record.
func PresenceKey(tenant, client string) []byte {
	return []byte(presencePrefix + tenant + "\x00" + client)
}

// AppendPresence appends the presence record of a client of user.
func AppendPresence(b []byte, user string) []byte {
	return codec.AppendString(append(b, Version), user)
}

// ReadPresence is the inverse of PresenceKey and AppendPresence.
func ReadPresence(key, value []byte) (tenant, client, user string, err error) {
	tenant, client, ok := strings.Cut(strings.TrimPrefix(string(key), presencePrefix), "\x00")
	if !ok {
		return "", "", "", fmt.Errorf("presence key %q: %w", key, codec.ErrCorrupt)
	}
	rd, err := reader(value)
	if err != nil {
		return "", "", "", err
	}
	user = rd.String()
	return tenant, client, user, rd.Done()
}
