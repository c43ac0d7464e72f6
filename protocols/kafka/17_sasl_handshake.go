package kafka

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel/control/users"
)

// SaslHandshake, versions 0-1.
//
// v0: the SASL exchange follows in raw frames without request headers
// v1: the exchange follows in SaslAuthenticate requests (KIP-152)
//
// The mechanisms are also listed on success, because kafkajs reads them.
// A connection whose login expires may re-authenticate with the same mechanism (KIP-368).
//
// A node that cannot check credentials waits, and then closes the connection without a response. It must not leave that
// to SaslAuthenticate, where kafkajs takes even a closed connection for a wrong password and stops its consumer.

const mechanismPlain = "PLAIN"

// mechanisms lists the supported SASL mechanisms. A client with a certificate needs
// none.
func (s *Server) mechanisms() []string {
	list := append([]string{mechanismPlain}, users.ScramMechanisms()...)
	if s.cfg.OAuthBearer {
		list = append(list, users.MechanismOAuthBearer)
	}
	return list
}

func (c *conn) handleSASLHandshake(req *kmsg.SASLHandshakeRequest, r *reply) {
	defer c.postponeLogin(time.Now())
	if err := c.awaitReady(c.drain); err != nil {
		c.refuseLogin(err)
		r.noResponse(true)
		return
	}

	resp := req.ResponseKind().(*kmsg.SASLHandshakeResponse)
	resp.SupportedMechanisms = c.srv.mechanisms()
	renews := c.sessionLifetime() > 0 && req.Mechanism == c.mechanism && req.Version > 0
	switch {
	case (c.client != nil && !renews) || c.auth.scram != nil || c.auth.refusal != nil:
		resp.ErrorCode = kerr.IllegalSaslState.Code
	case !slices.Contains(resp.SupportedMechanisms, req.Mechanism):
		resp.ErrorCode = kerr.UnsupportedSaslMechanism.Code
		c.refuseLogin(fmt.Errorf("unsupported SASL mechanism %.40q", req.Mechanism))
	default:
		c.auth = saslState{mechanism: req.Mechanism, bare: req.Version == 0}
	}
	r.send(resp)
}
