package kafka

import (
	"context"
	"net"
	"os"
	"time"

	"github.com/trivium-mq/trivium/protocols/listener"
)

// A client that needs no SASL is logged in by its first request other than ApiVersions. Kafka lets it wait for
// idleTimeout before that, and Sarama and kafka-go rely on it. When LoginTimeout has passed, a connection
// that could log in without SASL is therefore treated by what it has shown:
//
//   - One that has sent a request or a certificate is logged in, and counts against its user's quotas.
//   - One that has sent nothing may be a port scan. It stays without a login, and gives way to other connections.
//
// Any other connection is closed. That is no refused login, because it has attempted none.

// SilenceLimit returns how much longer a connection from remote may stay open when it has sent nothing
// until its deadline, not even the start of a TLS handshake, which Sarama leaves to its first request. needsCertificate
// is whether its listener requires a client certificate. See listener.Options.SilenceLimit.
func (s *Server) SilenceLimit(remote net.Addr, needsCertificate bool) time.Duration {
	if needsCertificate {
		return idleTimeout
	}

	ctx, cancel := context.WithTimeout(s.drain, leaderWaitTimeout)
	defer cancel()

	if _, err := s.node.logins.Anonymous(ctx, "", remote); err != nil {
		return 0
	}
	return idleTimeout
}

// passLoginDeadline returns nil if a connection that has not logged in by its deadline stays open.
func (c *conn) passLoginDeadline() error {
	if c.auth.mechanism != "" || c.silent {
		return os.ErrDeadlineExceeded
	}

	id, mechanism, err := c.identify()
	if err != nil {
		return os.ErrDeadlineExceeded
	}

	if !c.validRequest && mechanism != mechanismCertificate {
		c.silent = true
		listener.SetIdle(c.net, true)
		return nil
	}
	if err := c.login(id, mechanism); err != nil {
		return refusedWithoutSASL(err)
	}
	return nil
}

// endSilence gives a silent connection that has begun to send the usual time for its login.
func (c *conn) endSilence() {
	if c.silent {
		c.silent = false
		c.started = time.Now()
		listener.SetIdle(c.net, false)
	}
}
