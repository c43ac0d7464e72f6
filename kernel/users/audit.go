package users

import (
	"net"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
)

// AuditMessage is the log message of every audit entry.
const AuditMessage = "audit"

// Actor identifies who made an administrative change.
type Actor struct {
	User     string          // empty for a change made by the configuration
	Peer     net.Addr        // the client's address, or nil
	Protocol kernel.Protocol // "config" for a change made by the configuration
}

// Audit starts an audit entry. The caller adds fields, which must not contain passwords,
// hashes or message content, and writes the entry with Msg(AuditMessage). The entry is
// written whatever the level of log.
func Audit(log *zerolog.Logger, by Actor, action string) *zerolog.Event {
	unfiltered := log.Level(zerolog.InfoLevel)
	e := unfiltered.Info().Str("action", action).Str("protocol", string(by.Protocol))
	if by.User != "" {
		e = e.Str("user", by.User)
	}
	if by.Peer != nil {
		e = e.Stringer("peer", by.Peer)
	}
	return e
}
