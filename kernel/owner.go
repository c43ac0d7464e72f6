package kernel

import "strings"

// Owner says whose permissions apply to an object that acts without a connection, such as a binding, a
// route or the dead letters of a queue. The zero value allows nothing. An Owner is comparable.
//
// An Owner carries permissions, so never accept one from a client.
type Owner struct {
	subject      string
	unrestricted bool
}

// Unrestricted is the Owner of the objects that the operator defines. It allows everything.
var Unrestricted = Owner{unrestricted: true}

// NewOwner returns the Owner for a result of access.Subject. The subject of a local user is the user's name.
func NewOwner(subject string) Owner { return Owner{subject: subject} }

// Subject is the inverse of NewOwner. It is empty for Unrestricted.
func (o Owner) Subject() string { return o.subject }

// User returns the owner's user name. It is empty for Unrestricted.
func (o Owner) User() string {
	user, _, _ := strings.Cut(o.subject, "\x00")
	return user
}

// Orphaned reports whether o stands for a local user who was deleted, or an administrator who was disabled. Such an
// Owner carries a copy of the rules that its object still needs. A later user of the same name does not own the object.
func (o Owner) Orphaned() bool { return o.User() != o.subject && !IsExternal(o.subject) }

// The first byte of an encoded Owner.
const (
	ownerSubject      = "="
	ownerUnrestricted = "*"
)

// Encode returns the stored form, which is empty for the zero value.
func (o Owner) Encode() string {
	switch {
	case o.unrestricted:
		return ownerUnrestricted
	case o.subject == "":
		return ""
	}
	return ownerSubject + o.subject
}

// DecodeOwner is the inverse of Owner.Encode. Any other text gives the zero value.
func DecodeOwner(text string) Owner {
	if subject, ok := strings.CutPrefix(text, ownerSubject); ok {
		return NewOwner(subject)
	}
	return Owner{unrestricted: text == ownerUnrestricted}
}

// MarshalText implements encoding.TextMarshaler.
func (o Owner) MarshalText() ([]byte, error) { return []byte(o.Encode()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (o *Owner) UnmarshalText(text []byte) error {
	*o = DecodeOwner(string(text))
	return nil
}
