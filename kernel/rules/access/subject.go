package access

import (
	"encoding/base64"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
)

// Subject returns the stored form of an identity. Whatever acts for the identity without its connection
// carries the subject: wills, dead letters, delayed messages, moves, and requests to other nodes.
//
// The subject of a local user is the user's name. The subject of an external identity is its user name, a
// NUL, and its kernelpb.Grant in unpadded URL-safe base64, so the catalog needs no entry for such an
// identity.
//
// A subject carries permissions. Never take one from a client.
func Subject(id kernel.Identity) string {
	if id.Grant == nil {
		return id.User
	}
	encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(kernelpb.NewGrant(id.Grant)) // it has no field that can fail
	return id.User + "\x00" + base64.RawURLEncoding.EncodeToString(encoded)
}

// ParseSubject returns the identity of a subject in a tenant. A damaged grant allows nothing.
func ParseSubject(subject, tenant string) kernel.Identity {
	user, text, external := strings.Cut(subject, "\x00")
	id := kernel.Identity{User: user, Tenant: tenant}
	if !external {
		return id
	}
	var m kernelpb.Grant
	if encoded, err := base64.RawURLEncoding.DecodeString(text); err == nil && proto.Unmarshal(encoded, &m) == nil {
		id.Grant = m.Kernel()
	}
	return id
}

// OwnerOf returns the owner that acts as an identity.
func OwnerOf(id kernel.Identity) kernel.Owner { return kernel.NewOwner(Subject(id)) }
