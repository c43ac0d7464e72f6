package kafka

import (
	"context"
	"net"
	"os"
	"time"

	"github.com/trivium-mq/trivium/protocols/listener"
)

// A client that needs no SASL is logged in by its first request other than ApiVersions. Kafka lets a client wait for
// idleTimeout before that request, and Sarama and kafka-go rely on this. So when LoginTimeout has passed, a connection
// that could log in without SASL stays open, in one of two ways:
//
//   - A connection that has sent a request or a certificate is logged in, and counts against its user's quotas.
//   - A connection that has sent nothing may be a port scan. It stays without a login, and gives way to other connections.
//
// Any other connection is closed. This does not count as a refused login, because the client has not attempted to log
// in.

// SilenceLimit returns how much longer a connection from remote may stay open if it has sent nothing by its deadline,
// not even the start of a TLS handshake. Sarama delays the handshake until its first request. needsCertificate says
// whether the listener requires a client certificate. See listener.Options.SilenceLimit.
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
